//! The list of findings in docs/reference/findings.md is made from the rows: a change of one without the other fails.
//! `BLESS=1 cargo unit millstream-doctor manual_lists` writes it.

use super::{DESCRIPTIONS, Tool};
use crate::report::Check;
use std::collections::BTreeSet;

const PAGE: &str = "../../docs/reference/findings.md";
const BEGIN: &str = "<!-- findings -->\n";
const END: &str = "<!-- end of findings -->\n";

#[test]
fn manual_lists_every_kind_of_finding() {
    let mut table = String::from(
        "| Check | Kind | Severity | In `cluster health` | In the console | Reported when |\n",
    );
    table += "|---|---|---|---|---|---|\n";
    for (kind, _, description) in DESCRIPTIONS {
        let (check, severity, _) = kind.row();
        let name = |tool| {
            kind.name_in(tool)
                .map_or(String::new(), |name| format!("`{name}`"))
        };
        let (doctor, health) = (name(Tool::Doctor), name(Tool::Health));
        let check = kind
            .name_in(Tool::Doctor)
            .map_or(String::new(), |_| format!("`{}`", check.name()));
        let console = kind.name_in(Tool::Console).map_or("", |_| "Yes");
        table += &format!(
            "| {check} | {doctor} | {severity:?} | {health} | {console} |{description} |\n"
        );
    }
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(BEGIN).expect("the mark before the table");
    let (listed, after) = rest.split_once(END).expect("the mark after the table");
    if std::env::var_os("BLESS").is_some() {
        return std::fs::write(PAGE, format!("{before}{BEGIN}{table}{END}{after}")).unwrap();
    }
    assert_eq!(listed, table, "BLESS=1 writes it");
}

#[test]
fn kinds_have_distinct_names_and_cover_every_check() {
    let names = BTreeSet::from_iter(DESCRIPTIONS.iter().map(|(_, name, _)| name));
    assert_eq!(names.len(), DESCRIPTIONS.len());
    let checks = BTreeSet::from_iter(DESCRIPTIONS.iter().map(|(kind, ..)| kind.row().0));
    assert_eq!(checks, BTreeSet::from_iter(Check::ALL.iter().copied()));
}
