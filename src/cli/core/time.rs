//! Points in time and durations as people write them: `2026-11-22T10:00:00Z`, milliseconds since the
//! epoch, `2h` ago. All in UTC.

use jiff::civil::{self, Date, DateTime};
use jiff::fmt::temporal::{Pieces, SpanParser};
use jiff::{SignedDuration, SpanRelativeTo};
use millstream::types::Timestamp;

const SECOND_MS: i64 = 1_000;
const DAY_MS: i64 = 86_400 * SECOND_MS;
/// The Gregorian calendar repeats every 400 years.
const CYCLE_MS: i64 = 146_097 * DAY_MS;
const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);

/// RFC 3339 in UTC with milliseconds; `none` for no time.
pub fn format(time: Timestamp) -> String {
    if time.0 < 0 {
        return "none".to_owned();
    }
    // A record's timestamp may lie beyond the year 9999, where jiff ends.
    let civil = EPOCH + SignedDuration::from_millis(time.0 % CYCLE_MS);
    let year = i64::from(civil.year()) + time.0 / CYCLE_MS * 400;
    format!("{year}-{}", civil.strftime("%m-%dT%H:%M:%S%.3fZ"))
}

/// A time in RFC 3339 (`2026-11-22`, `2026-11-22T10:00`, with seconds, a fraction, `Z` or an offset;
/// without one it is UTC), `-` and a duration for so long ago, or `@` and ms since 1970.
pub fn parse(text: &str, now: Timestamp) -> Option<Timestamp> {
    if let Some(ms) = text.strip_prefix('@') {
        let plain = ms.bytes().all(|symbol| symbol.is_ascii_digit());
        return plain.then(|| ms.parse().ok()).flatten().map(Timestamp);
    }
    if let Some(ago) = text.strip_prefix('-') {
        return Some(Timestamp(now.0.saturating_sub(duration_ms(ago)?)));
    }
    let (date, rest) = text.split_at_checked(10)?;
    let date: Date = date.parse().ok()?;
    if rest.is_empty() {
        return epoch_ms(date.into()).map(Timestamp);
    }
    let ms = moment_ms(date, rest.strip_prefix(['T', 't', ' '])?)?;
    (ms >= 0).then_some(Timestamp(ms))
}

/// A time of day with an optional offset. Beyond ISO 8601, the offset may follow a space and the fraction may have any
/// length.
fn moment_ms(date: Date, text: &str) -> Option<i64> {
    let (clock, zone) = text.split_at(text.find(['Z', 'z', '+', '-']).unwrap_or(text.len()));
    let clock = clock.trim_end();
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, ""));
    let (seconds, leap_ms) = match clock.split(':').collect::<Vec<_>>()[..] {
        [_, _] => (":00", 0),
        // jiff reads a leap second as second 59.
        [_, _, "60"] => ("", SECOND_MS),
        [_, _, _] => ("", 0),
        _ => return None,
    };
    if !fraction.bytes().all(|symbol| symbol.is_ascii_digit()) {
        return None;
    }
    let text = format!("{date}T{clock}{seconds}.{fraction:0<3.3}{zone}");
    let pieces = Pieces::parse(&text).ok()?;
    let offset = pieces
        .to_numeric_offset()
        .map_or(0, |offset| offset.seconds());
    Some(epoch_ms(date.to_datetime(pieces.time()?))? + leap_ms - i64::from(offset) * SECOND_MS)
}

fn epoch_ms(time: DateTime) -> Option<i64> {
    time.duration_since(EPOCH).as_millis().try_into().ok()
}

/// An ISO 8601 duration such as `P1DT2H30M1.5S`. As in Java, only seconds have a fraction.
pub fn iso_duration_ms(text: &str) -> Option<i64> {
    if text.contains(['.', ',']) && !text.ends_with(['S', 's']) {
        return None;
    }
    let span = SpanParser::new().parse_span(text).ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    duration.as_millis().try_into().ok()
}

/// A duration such as `90s`, `15m`, `2h`, `7d`, `500ms`, or several: `1h30m`.
pub fn duration_ms(text: &str) -> Option<i64> {
    const UNITS: [(&str, i64); 5] = [
        ("ms", 1),
        ("s", SECOND_MS),
        ("m", 60 * SECOND_MS),
        ("h", 3_600 * SECOND_MS),
        ("d", DAY_MS),
    ];
    let mut rest = text;
    let mut sum: i64 = 0;
    while !rest.is_empty() {
        let end = rest.find(|symbol: char| !symbol.is_ascii_digit())?;
        let number: i64 = rest[..end].parse().ok()?;
        rest = &rest[end..];
        let end = rest
            .find(|symbol: char| symbol.is_ascii_digit())
            .unwrap_or(rest.len());
        let unit = UNITS.iter().find(|(name, _)| *name == &rest[..end])?.1;
        sum = sum.checked_add(number.checked_mul(unit)?)?;
        rest = &rest[end..];
    }
    (!text.is_empty()).then_some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    #[test]
    fn times_survive_their_text() {
        for ms in [
            0,
            951_782_399_999,
            951_782_400_000,
            1_800_000_000_123,
            253_402_300_799_999,
        ] {
            let time = Timestamp(ms);
            assert_eq!(parse(&format(time), NOW), Some(time), "{}", format(time));
        }
        // date -u -d @951782400
        assert_eq!(
            format(Timestamp(951_782_400_000)),
            "2000-02-29T00:00:00.000Z"
        );
        assert_eq!(
            format(Timestamp(1_800_000_000_000)),
            "2027-01-15T08:00:00.000Z"
        );
        assert_eq!(format(Timestamp(i64::MAX)), "292278994-08-17T07:12:55.807Z");
        assert_eq!(format(Timestamp::NONE), "none");
    }

    #[test]
    fn times_may_be_short_or_have_an_offset() {
        let at = |text| parse(text, NOW).map(|time| time.0);
        assert_eq!(at("2027-01-15"), Some(1_800_000_000_000 - 8 * 3_600_000));
        assert_eq!(at("2027-01-15T08:00"), Some(1_800_000_000_000));
        assert_eq!(at("2027-01-15 08:00:00.5"), Some(1_800_000_000_500));
        assert_eq!(at("2027-01-15T10:30:00+02:30"), Some(1_800_000_000_000));
        for text in [
            "2027-01-15T09:00:00+0100",
            "2027-01-15 09:00:00+01",
            "2027-01-15 04:30:00 -0330",
            "2027-01-15t08:00z",
            "2027-01-15T08:00:00.",
            "2027-01-15T08:00:00.000999999999Z",
            "2027-01-15T07:59:60Z",
        ] {
            assert_eq!(at(text), Some(1_800_000_000_000), "{text}");
        }
        assert_eq!(at("@1800000000000"), Some(1_800_000_000_000));
        assert_eq!(at("-90s"), Some(1_800_000_000_000 - 90_000));
        assert_eq!(at("-1h30m"), Some(1_800_000_000_000 - 5_400_000));
    }

    #[test]
    fn what_is_no_time_is_none() {
        for bad in [
            "",
            "-",
            "-5",
            "-5x",
            "@",
            "@-5",
            "yesterday!",
            "2027-02-29",
            "2027-13-01",
            "2027-01-15T25:00",
            "2027-01-15T08",
            "2027-01-15T08:00:00.x",
            "2027-01-15T08:00:00+020",
            "1800000000",
            "äöüäöü",
        ] {
            assert_eq!(parse(bad, NOW), None, "{bad:?}");
        }
    }
}
