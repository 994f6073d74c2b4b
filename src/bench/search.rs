//! The search for the highest rate that holds: double it until it fails, then bisect.

/// The search ends when the lowest failed rate is within this factor of the highest that held.
const PRECISION: f64 = 1.05;
pub(crate) const RATE_MIN: f64 = 20.0;
const RATE_MAX: f64 = 1e9;

/// The highest rate for which `holds` was true, or `None` if it fails down to [`RATE_MIN`].
pub(crate) fn highest_rate<E>(
    start: f64,
    mut holds: impl FnMut(f64) -> Result<bool, E>,
) -> Result<Option<f64>, E> {
    let (mut held, mut failed, mut rate) = (None, None, start.max(RATE_MIN));
    loop {
        *if holds(rate)? { &mut held } else { &mut failed } = Some(rate);
        rate = match (held, failed) {
            (Some(held), None) if held < RATE_MAX => held * 2.0,
            (None, Some(failed)) if failed > RATE_MIN => (failed / 4.0).max(RATE_MIN),
            (Some(held), Some(failed)) if failed > held * PRECISION => (held * failed).sqrt(),
            _ => return Ok(held),
        };
    }
}

/// Whether the rates of the last three intervals are within 5 % of their mean, or within the noise of counting.
pub(crate) fn is_stable(rates: &[f64]) -> bool {
    rates.last_chunk::<3>().is_some_and(|last| {
        let mean = last.iter().sum::<f64>() / 3.0;
        mean > 0.0
            && last
                .iter()
                .all(|rate| (rate - mean).abs() <= (0.05 * mean).max(2.0 * mean.sqrt()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ends_just_below_the_capacity() {
        let search =
            |capacity| highest_rate(10_000.0, |rate| Ok::<_, ()>(rate <= capacity)).unwrap();
        for capacity in [20.0, 777.0, 10_000.0, 3.3e6] {
            assert!((capacity / PRECISION..=capacity).contains(&search(capacity).unwrap()));
        }
        assert_eq!(search(19.0), None);
    }

    #[test]
    fn rising_or_stalled_rate_is_not_stable() {
        assert!(is_stable(&[10.0, 9800.0, 10_100.0, 10_000.0]));
        assert!(!is_stable(&[8000.0, 9000.0, 10_000.0]));
        assert!(!is_stable(&[0.0; 3]) && !is_stable(&[10_000.0; 2]));
    }
}
