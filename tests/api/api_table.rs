//! The table of APIs in docs/reference/apis.md is made from what is served: a change of one without the other fails.
//! `BLESS=1 cargo api api_table` writes it.

use millstream::api::{APIS as SERVED, Access};
use millstream::wire::ApiKey;
use std::path::Path;

const BEGIN: &str = "<!-- APIs: made by tests/api/api_table.rs -->\n";
const END: &str = "<!-- end of APIs -->\n";

#[test]
fn the_table_of_apis_is_what_is_served() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/apis.md");
    let page = std::fs::read_to_string(&path).expect("docs/reference/apis.md");
    let start = page.find(BEGIN).expect("the mark before the table") + BEGIN.len();
    let end = page.find(END).expect("the mark behind the table");
    let table = table();
    if std::env::var_os("BLESS").is_some() {
        let blessed = format!("{}{table}{}", &page[..start], &page[end..]);
        std::fs::write(&path, blessed).expect("docs/reference/apis.md is ours");
        return;
    }
    assert_eq!(&page[start..end], table, "BLESS=1 writes it");
}

/// Key, name, versions, status: every API of Kafka's that a client may ask for.
fn table() -> String {
    let mut text =
        String::from("| key | API | versions | status | rights checked |\n|--:|---|---|---|---|\n");
    for key in (0..).map(ApiKey) {
        let Some(known) = key.api() else { break };
        let served = SERVED.iter().find(|api| api.key == key);
        let (versions, status) = match served {
            Some(api) => {
                let (first, last) = api.advertised;
                let versions = if first == last {
                    format!("{first}")
                } else {
                    format!("{first}-{last}")
                };
                (versions, status(key))
            }
            None => match waits_for(key) {
                Some(what) => (String::new(), format!("not implemented ({what})")),
                None => continue,
            },
        };
        let rights = served.map(|api| rights(api.access)).unwrap_or_default();
        text += &format!(
            "| {} | {} | {versions} | {status} | {rights} |\n",
            key.0, known.name
        );
    }
    text
}

fn rights(access: Access) -> String {
    match access {
        Access::Cluster(operation, _) => format!("{operation:?} Cluster"),
        Access::Resources(rights) => {
            let rights = rights
                .iter()
                .map(|(operation, resource)| format!("{operation:?} {resource:?}"));
            rights.collect::<Vec<_>>().join(", ")
        }
        _ => "none".into(),
    }
}

fn status(key: ApiKey) -> String {
    match key {
        ApiKey::PRODUCE => {
            "served from version 3; versions 0-2 are only advertised, for librdkafka".into()
        }
        ApiKey::UPDATE_FEATURES => "served, except for changes of kraft.version".into(),
        _ => "served".into(),
    }
}

/// What an API belongs to that is not served. Nothing for those that clients never call: between
/// brokers, or gone with ZooKeeper.
fn waits_for(key: ApiKey) -> Option<&'static str> {
    let what = match key.0 {
        71 | 72 => "client metrics",
        4..=7 | 52..=54 | 56 | 58 | 59 | 62 | 63 | 67 | 70 | 73 | 82 => return None,
        _ => "administration",
    };
    Some(what)
}
