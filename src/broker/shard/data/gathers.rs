//! Answers whose parts arrive one by one.

use crate::types::{Few, Places, ReturnTo};

/// The parts of an answer, each with its place in the request.
type Parts<T> = Few<(u32, T)>;

/// Answers in the making.
pub(super) struct Gathers<T>(Places<Gather<T>>);

struct Gather<T> {
    to: ReturnTo,
    missing: usize,
    parts: Parts<T>,
}

impl<T> Default for Gathers<T> {
    fn default() -> Gathers<T> {
        Gathers(Places::default())
    }
}

impl<T> Gathers<T> {
    pub(crate) fn open(&mut self, to: ReturnTo, missing: usize) -> u64 {
        self.0.insert(Gather {
            to,
            missing,
            parts: Few::with_capacity(missing),
        })
    }

    pub(super) fn recipient(&mut self, gather: u64) -> Option<ReturnTo> {
        self.0.get_mut(gather).map(|open| open.to)
    }

    /// Adds one part if others are missing too. Returns whether it has.
    #[inline(always)]
    pub(super) fn add_unless_last(
        &mut self,
        gather: u64,
        index: u32,
        part: impl FnOnce() -> T,
    ) -> bool {
        let Some(open) = self.0.get_mut(gather).filter(|it| it.missing > 1) else {
            return false;
        };
        open.missing -= 1;
        open.parts.push((index, part()));
        true
    }

    /// Adds one part. Returns the answer when it was the last.
    #[inline]
    pub(crate) fn add(&mut self, gather: u64, index: u32, part: T) -> Option<(ReturnTo, Parts<T>)> {
        let open = self
            .0
            .get_mut(gather)
            .expect("gathers stay until their last part");
        open.parts.push((index, part));
        open.missing -= 1;
        if open.missing > 0 {
            return None;
        }
        self.0.remove(gather).map(|done| (done.to, done.parts))
    }
}
