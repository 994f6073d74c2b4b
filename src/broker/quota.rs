//! Quotas as arithmetic: how fast a client is, and for how long to hold it back (KIP-13, KIP-219).
//!
//! It is Apache Kafka's arithmetic, sample for sample. What is used is summed in samples of
//! `quota.window.size.seconds`, of which the last `quota.window.num` count. The rate is their sum over
//! the time since the oldest of them began, but at least over all windows before the newest one; where
//! it lies above the quota, the client is held back for as long as it takes until the rate, with
//! nothing added, is back at the quota.
//!
//! A broker has one [`Ledger`], so a quota binds all connections of its owner together.
//!
//! What replicas may take of the network (KIP-73) is measured by the same samples, but over one of them at least:
//! a broker that was idle cannot send at once what it has not sent before. Partitions out of sync are left out of
//! fetches as long as the quota is [`UsedUp`]. The other partitions of such a fetch are answered at once.

use crate::sorted::SortedMap;
use crate::types::Now;

/// How long is looked back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    /// Samples that count, the newest one included: `quota.window.num`.
    pub samples: u32,
    /// Length of each: `quota.window.size.seconds` in ms.
    pub sample_ms: u64,
    /// Over how much time a rate is taken that is younger than the samples.
    pub least: Least,
}

/// The least time over which a rate is taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Least {
    /// All samples but the newest: a client that was idle may use at once what it has not used (Kafka's Rate).
    AllSamples,
    /// One sample (Kafka's SimpleRate).
    OneSample,
}

/// A stretch of time in which something was used.
#[derive(Clone, Copy, Debug)]
struct Sample {
    began_ms: u64,
    used_ms: u64,
    sum: f64,
    /// The uses that were throttled, and the sum of their throttle times.
    throttled: u64,
    throttled_ms: u64,
}

impl Sample {
    fn new(now_ms: u64) -> Sample {
        Sample {
            began_ms: now_ms,
            used_ms: now_ms,
            sum: 0.0,
            throttled: 0,
            throttled_ms: 0,
        }
    }
}

/// How much the owner of a quota uses per second.
#[derive(Clone, Debug)]
struct Rate {
    /// A ring of one more than count: the oldest may reach into the window.
    samples: Vec<Sample>,
    newest: usize,
    /// Until when the owner pays for more than a burst, and the quota under which that holds.
    debt: Option<(u64, f64)>,
}

impl Rate {
    fn new(now_ms: u64) -> Rate {
        Rate {
            samples: vec![Sample::new(now_ms)],
            newest: 0,
            debt: None,
        }
    }

    fn record(&mut self, window: Window, amount: f64, now_ms: u64) {
        if now_ms.saturating_sub(self.samples[self.newest].began_ms) >= window.sample_ms {
            self.newest = (self.newest + 1) % (window.samples as usize + 1);
            match self.samples.get_mut(self.newest) {
                Some(oldest) => *oldest = Sample::new(now_ms),
                None => self.samples.push(Sample::new(now_ms)),
            }
        }
        let sample = &mut self.samples[self.newest];
        sample.sum += amount;
        sample.used_ms = now_ms;
    }

    /// Per second, and the milliseconds over which that is.
    fn measure(&mut self, window: Window, now_ms: u64) -> (f64, u64) {
        let counts_ms = u64::from(window.samples) * window.sample_ms;
        for sample in &mut self.samples {
            if now_ms.saturating_sub(sample.used_ms) >= counts_ms {
                *sample = Sample::new(now_ms);
            }
        }
        let began = self.samples.iter().map(|sample| sample.began_ms).min();
        let elapsed_ms = now_ms.saturating_sub(began.unwrap_or(now_ms));
        let over_ms = match window.least {
            Least::AllSamples => {
                let whole = elapsed_ms / window.sample_ms;
                let at_least = u64::from(window.samples) - 1;
                elapsed_ms + at_least.saturating_sub(whole) * window.sample_ms
            }
            Least::OneSample => elapsed_ms.max(window.sample_ms),
        };
        let over_ms = over_ms.max(1);
        let sum: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        (sum * 1000.0 / over_ms as f64, over_ms)
    }

    fn count_throttle(&mut self, throttle_ms: u64) {
        let sample = &mut self.samples[self.newest];
        sample.throttled += 1;
        sample.throttled_ms = sample.throttled_ms.saturating_add(throttle_ms);
    }

    fn debt_ms(&self, bound: f64, now_ms: u64) -> u64 {
        let debt = self.debt.filter(|(_, quota)| *quota == bound);
        debt.map_or(0, |(until_ms, _)| until_ms.saturating_sub(now_ms))
    }

    /// Whether nothing of it counts any more, so that it may as well be forgotten.
    fn is_idle(&self, window: Window, now_ms: u64) -> bool {
        let counts_ms = u64::from(window.samples) * window.sample_ms;
        let mut samples = self.samples.iter();
        samples.all(|sample| now_ms.saturating_sub(sample.used_ms) >= counts_ms)
            && self.debt.is_none_or(|(until_ms, _)| until_ms <= now_ms)
    }
}

/// Rates below this number are not looked through for idle ones.
const SWEEP_FROM: usize = 1024;

/// What owners of quotas have used; `K` says whose and of what.
#[derive(Clone, Debug)]
pub struct Ledger<K> {
    window: Window,
    rates: SortedMap<K, Rate>,
    sweep_at: usize,
}

impl<K: Ord> Ledger<K> {
    /// Nothing was used.
    pub fn new(window: Window) -> Ledger<K> {
        assert!(window.samples >= 1 && window.sample_ms >= 1);
        Ledger {
            window,
            rates: SortedMap::new(),
            sweep_at: SWEEP_FROM,
        }
    }

    /// Notes what was used, and says for how many milliseconds its owner is to be held back so as not
    /// to use more than `bound` per second.
    pub fn charge(&mut self, owner: K, amount: f64, bound: f64, now_ms: u64) -> u64 {
        self.sweep(now_ms);
        let window = self.window;
        let rate = self.rates.entry(owner).or_insert_with(|| Rate::new(now_ms));
        rate.record(window, amount, now_ms);
        let (used, over_ms) = rate.measure(window, now_ms);
        let debt_ms = rate.debt_ms(bound, now_ms);
        if used <= bound && debt_ms == 0 {
            return 0;
        }
        let throttle_ms = debt_ms.max(((used - bound) / bound * over_ms as f64).round() as u64);
        if amount > 0.0 {
            rate.count_throttle(throttle_ms);
        }
        throttle_ms
    }

    /// Lets an owner that is not throttled use more than a burst at once, and then throttles it for as long as that amount
    /// takes at `bound`. Returns the throttle time in ms if the amount is refused.
    pub(crate) fn borrow(&mut self, owner: K, amount: f64, bound: f64, now_ms: u64) -> u64
    where
        K: Clone,
    {
        let throttle_ms = self.charge(owner.clone(), 0.0, bound, now_ms);
        let Some(rate) = self.rates.get_mut(&owner) else {
            return throttle_ms;
        };
        if throttle_ms > 0 {
            rate.count_throttle(throttle_ms);
        } else {
            rate.record(self.window, amount, now_ms);
            let until_ms = now_ms.saturating_add((amount / bound * 1000.0) as u64);
            rate.debt = Some((until_ms, bound));
        }
        throttle_ms
    }

    /// The wanted owners that have used something within the window: their rates, and their mean throttle times in ms.
    /// A debt can outlast the window. Without a throttled request in it, the throttle time is what remains of the debt.
    pub(crate) fn usage(
        &self,
        now_ms: u64,
        is_wanted: impl Fn(&K) -> bool,
    ) -> impl Iterator<Item = (&K, f64, f64)> {
        let active = self
            .rates
            .iter()
            .filter(move |it| is_wanted(it.0) && !it.1.is_idle(self.window, now_ms));
        active.map(move |(owner, rate)| {
            // Measuring resets old samples, which a reader must not do.
            let mut rate = rate.clone();
            let (used, _) = rate.measure(self.window, now_ms);
            let samples = || rate.samples.iter();
            let throttled: u64 = samples().map(|it| it.throttled).sum();
            let throttled_ms: f64 = samples().map(|it| it.throttled_ms as f64).sum();
            let debt_ms = rate.debt.map_or(0, |it| it.0.saturating_sub(now_ms));
            let throttle_ms = match throttled {
                0 => debt_ms as f64,
                _ => throttled_ms / throttled as f64,
            };
            (owner, used.max(0.0), throttle_ms)
        })
    }

    /// How much more `owner` can use now without being throttled.
    pub(crate) fn headroom(&mut self, owner: &K, bound: f64, now_ms: u64) -> f64 {
        let rate = self.rates.get_mut(owner);
        rate.filter(|it| it.debt_ms(bound, now_ms) == 0)
            .map_or(0.0, |rate| {
                let (used, over_ms) = rate.measure(self.window, now_ms);
                (bound - used).max(0.0) * over_ms as f64 / 1000.0
            })
    }

    /// Takes back what was noted and then not used.
    pub fn take_back(&mut self, owner: &K, amount: f64, now_ms: u64) {
        if let Some(rate) = self.rates.get_mut(owner) {
            rate.record(self.window, -amount, now_ms);
        }
    }

    /// Takes back an earlier charge from the newest sample that has that much. Unlike [`Ledger::take_back`], it leaves no
    /// credit when the charge's sample expires.
    pub(crate) fn refund(&mut self, owner: &K, amount: f64) {
        let samples = self.rates.get_mut(owner).into_iter();
        let charged = samples
            .flat_map(|rate| &mut rate.samples)
            .filter(|it| it.sum >= amount);
        if let Some(sample) = charged.max_by_key(|it| it.began_ms) {
            sample.sum -= amount;
        }
    }

    /// Forgets owners that have not used anything that counts, so that clients which keep changing their names
    /// do not fill the memory.
    fn sweep(&mut self, now_ms: u64) {
        if self.rates.len() < self.sweep_at {
            return;
        }
        let window = self.window;
        self.rates.retain(|_, rate| !rate.is_idle(window, now_ms));
        self.sweep_at = (self.rates.len() * 2).max(SWEEP_FROM);
    }
}

/// A broker's quota for replicas that is used up, and until when. A quota that is changed or taken away counts at
/// once: what was measured against another one does not throttle.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct UsedUp {
    until_us: u64,
    bound: u64,
}

impl UsedUp {
    /// So many bytes a second are used up for `held_ms`.
    pub fn new(now: Now, held_ms: i32, bound: u64) -> UsedUp {
        UsedUp {
            until_us: now.monotonic_us + held_ms.max(0) as u64 * 1000,
            bound,
        }
    }

    /// Until when it is, in monotonic microseconds, if it still is under the quota of now.
    #[inline]
    pub fn until_us(self, now: Now, bound: Option<u64>) -> Option<u64> {
        let lasts = self.until_us > now.monotonic_us && bound == Some(self.bound);
        lasts.then_some(self.until_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::at_us;

    const KAFKAS: Window = Window {
        samples: 11,
        sample_ms: 1000,
        least: Least::AllSamples,
    };
    const OF_REPLICAS: Window = Window {
        least: Least::OneSample,
        ..KAFKAS
    };

    #[test]
    fn the_first_burst_is_spread_over_ten_windows_as_in_kafka() {
        let mut ledger = Ledger::new(KAFKAS);
        // 10 windows of 100 per second are 1000: that much is free.
        assert_eq!(ledger.charge("a", 1000.0, 100.0, 5000), 0);
        // As much again is 200 per second over 10 s: 10 s until it is 100.
        assert_eq!(ledger.charge("a", 1000.0, 100.0, 5000), 10_000);
        assert_eq!(ledger.charge("b", 1000.0, 100.0, 5000), 0, "another owner");
    }

    #[test]
    fn more_than_a_burst_is_paid_for_beyond_the_window_unless_the_quota_changes() {
        let mut ledger = Ledger::new(KAFKAS);
        assert_eq!(ledger.borrow("a", 10_000.0, 100.0, 0), 0);
        assert_eq!(ledger.borrow("a", 10_000.0, 100.0, 20_000), 80_000);
        assert_eq!(ledger.charge("a", 0.0, 100.0, 30_000), 70_000);
        assert_eq!(ledger.headroom(&"a", 100.0, 30_000), 0.0);
        assert_eq!(ledger.charge("a", 0.0, 200.0, 30_000), 0);
        assert_eq!(ledger.borrow("a", 10_000.0, 100.0, 100_000), 0);
    }

    #[test]
    fn kafkas_own_example_comes_out_as_there() {
        // ClientQuotaManagerTest.testQuotaViolation: 10 records of 400 in half a second each are below
        // 500 per second; 2300 more and half a second later it is 21000 / (10.5 s * 500) over.
        let mut ledger = Ledger::new(KAFKAS);
        let mut now_ms = 0;
        for _ in 0..10 {
            assert_eq!(ledger.charge("a", 400.0, 500.0, now_ms), 0);
            now_ms += 1000;
        }
        now_ms += 500;
        // (4000 + 2300) / 10.5 s = 600 per second: (600 - 500) / 500 * 10.5 s = 2100 ms.
        assert_eq!(ledger.charge("a", 2300.0, 500.0, now_ms), 2100);
    }

    #[test]
    fn what_lies_behind_the_windows_no_longer_counts() {
        let mut ledger = Ledger::new(KAFKAS);
        assert!(ledger.charge("a", 5000.0, 100.0, 0) > 0);
        assert_eq!(ledger.charge("a", 1.0, 100.0, 11_000), 0);
    }

    #[test]
    fn what_was_taken_back_is_as_if_it_had_not_been() {
        let mut ledger = Ledger::new(KAFKAS);
        assert_eq!(ledger.charge("a", 900.0, 100.0, 0), 0);
        let held_ms = ledger.charge("a", 600.0, 100.0, 10);
        assert!(held_ms > 0);
        ledger.take_back(&"a", 600.0, 10);
        assert_eq!(ledger.charge("a", 50.0, 100.0, 20), 0);
    }

    #[test]
    fn held_back_as_told_an_owner_comes_out_at_the_quota() {
        let mut ledger = Ledger::new(KAFKAS);
        let (mut now_ms, mut used) = (0, 0.0);
        while now_ms < 300_000 {
            now_ms += ledger.charge("a", 70_000.0, 100_000.0, now_ms) + 1;
            used += 70_000.0;
        }
        let rate = used / (now_ms as f64 / 1000.0);
        // The free first burst is 10 s of 300.
        assert!((95_000.0..106_000.0).contains(&rate), "{rate}");
    }

    #[test]
    fn names_that_come_and_go_do_not_pile_up() {
        let mut ledger = Ledger::new(KAFKAS);
        for at in 0..100_000_u64 {
            ledger.charge(at, 1.0, 100.0, at * 100);
        }
        assert!(
            ledger.rates.len() < 2 * SWEEP_FROM,
            "{}",
            ledger.rates.len()
        );
    }

    #[test]
    fn replicas_have_no_free_burst() {
        let mut ledger = Ledger::new(OF_REPLICAS);
        // One second of 100 is free, and no more: a client may use ten at once.
        assert_eq!(ledger.charge("in", 100.0, 100.0, 5000), 0);
        // 1100 in a second are 100 per second after 11 s, of which one is in the measure.
        assert_eq!(ledger.charge("in", 1000.0, 100.0, 5000), 10_000);
    }

    #[test]
    fn replicas_are_held_at_their_rate_however_large_an_answer_is() {
        // Answers of half a second's bytes, of three seconds', and of a minute's, which outlasts all samples.
        for answer in [50_000.0, 300_000.0, 6_000_000.0] {
            let mut ledger = Ledger::new(OF_REPLICAS);
            let (mut now_ms, mut used) = (0, 0.0);
            while now_ms < 600_000 {
                used += answer;
                now_ms += ledger.charge("in", answer, 100_000.0, now_ms) + 1;
            }
            let rate = used / (now_ms as f64 / 1000.0);
            assert!((90_000.0..110_000.0).contains(&rate), "{answer}: {rate}");
        }
    }

    #[test]
    fn a_quota_is_used_up_for_its_time_or_until_it_is_changed() {
        let at = |ms: u64| at_us(ms * 1000);
        let used_up = UsedUp::new(at(5), 10, 100);
        assert_eq!(used_up.until_us(at(14), Some(100)), Some(15_000));
        assert_eq!(used_up.until_us(at(15), Some(100)), None);
        assert_eq!(used_up.until_us(at(6), Some(200)), None, "it was raised");
        assert_eq!(used_up.until_us(at(6), None), None, "it was taken away");
        assert_eq!(UsedUp::default().until_us(at(0), Some(0)), None);
    }
}
