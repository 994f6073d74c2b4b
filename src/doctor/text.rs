//! Numbers and lists in sentences.

/// `1 record`, `12,000 records`.
pub(crate) fn count(number: impl TryInto<u64>, noun: &str) -> String {
    let number: u64 = number.try_into().unwrap_or(0);
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    let ending = match number {
        1 => "",
        _ if noun.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{text} {noun}{ending}")
}

/// A duration in the unit that suits it.
pub(crate) fn duration(seconds: f64) -> String {
    match seconds.max(0.0) {
        seconds @ ..120.0 => format!("{seconds:.0} s"),
        ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        ..172_800.0 => format!("{:.0} h", seconds / 3_600.0),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

/// The time from `then_ms` to `now_ms`.
pub(crate) fn age(then_ms: i64, now_ms: i64) -> String {
    duration(now_ms.saturating_sub(then_ms) as f64 / 1e3)
}

/// A size in powers of ten.
pub(crate) fn size(bytes: f64) -> String {
    match bytes {
        ..1e3 => format!("{bytes:.0} B"),
        ..1e6 => format!("{:.1} kB", bytes / 1e3),
        ..1e9 => format!("{:.1} MB", bytes / 1e6),
        _ => format!("{:.1} GB", bytes / 1e9),
    }
}

/// The first few items, and the number of the others.
pub(crate) fn first_few(mut items: Vec<String>) -> Vec<String> {
    const SHOWN: usize = 5;
    if items.len() > SHOWN + 1 {
        let others = items.len() - SHOWN;
        items.truncate(SHOWN);
        items.push(format!("and {others} more"));
    }
    items
}

/// [`first_few`] on one line.
pub(crate) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    first_few(items.into_iter().map(|item| item.to_string()).collect()).join(", ")
}

/// A client as the evidence names it.
pub(crate) fn client(id: &str, host: &str) -> String {
    format!("client {id:?} at {}", host.trim_start_matches('/'))
}
