//! When a disk is full if its logs go on growing as they have.

use crate::types::Outlook;
use millstream_formats::internal::ColdSort;

/// How a log grows: at a rate, until it has grown by so much.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Growth {
    bytes_per_second: f64,
    bytes_max: f64,
}

impl Growth {
    pub(crate) fn of(bytes: u64, outlook: &Outlook) -> Growth {
        let left = |max: u64| max.saturating_sub(bytes) as f64;
        Growth {
            bytes_per_second: outlook.bytes_per_second.unwrap_or(0.0),
            bytes_max: outlook.bytes_max.map_or(f64::INFINITY, left),
        }
    }

    fn ends_after(&self) -> f64 {
        match self.bytes_per_second > 0.0 {
            true => self.bytes_max / self.bytes_per_second,
            false => 0.0,
        }
    }
}

/// Seconds after which all of them together have taken so many bytes; nothing where they never do.
pub(crate) fn full_after(free: u64, growths: &[Growth]) -> Option<f64> {
    let mut ends: Vec<(f64, f64)> = growths
        .iter()
        .map(|it| (it.ends_after(), it.bytes_per_second))
        .collect();
    ends.cold_sort_by(|a, b| a.0.total_cmp(&b.0));
    let mut free = free as f64;
    let mut at = 0.0;
    let mut rate: f64 = ends.iter().map(|(_, rate)| rate).sum();
    for (end, rate_until) in ends {
        let full = at + free / rate;
        if full <= end {
            return Some(full).filter(|it| *it < LONGEST_SECONDS);
        }
        free -= (end - at) * rate;
        at = end;
        rate = (rate - rate_until).max(0.0);
    }
    None
}

/// A hundred years: what lies behind is never.
const LONGEST_SECONDS: f64 = 100.0 * 365.0 * 86_400.0;

#[cfg(test)]
mod tests {
    use super::*;

    fn growth(bytes_per_second: f64, bytes_max: f64) -> Growth {
        Growth {
            bytes_per_second,
            bytes_max,
        }
    }

    #[test]
    fn a_disk_is_full_when_all_logs_together_have_taken_it() {
        let endless = || growth(10.0, f64::INFINITY);
        assert_eq!(full_after(100, &[endless()]), Some(10.0));
        assert_eq!(full_after(100, &[endless(), endless()]), Some(5.0));
        // The second one stops growing after a second.
        let bounded = growth(10.0, 10.0);
        assert_eq!(full_after(100, &[endless(), bounded]), Some(9.0));
    }

    #[test]
    fn a_disk_on_which_retention_keeps_up_is_never_full() {
        assert_eq!(full_after(100, &[]), None);
        assert_eq!(full_after(100, &[growth(0.0, f64::INFINITY)]), None);
        assert_eq!(
            full_after(100, &[growth(5.0, 40.0), growth(1.0, 50.0)]),
            None
        );
        let slow = growth(1e-9, f64::INFINITY);
        assert_eq!(full_after(1 << 40, &[slow]), None);
    }
}
