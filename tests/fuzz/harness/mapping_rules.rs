//! `ssl.principal.mapping.rules`, a tab, and a distinguished name.

use millstream_auth::tls::PrincipalMapper;

pub fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut fields = text.split('\t');
    let (rules, name) = (fields.next().unwrap_or(""), fields.next().unwrap_or(""));
    if let Some(user) = PrincipalMapper::parse(rules)
        .ok()
        .and_then(|mapper| mapper.map(name))
    {
        let extended = PrincipalMapper::parse(&format!("{rules},DEFAULT"))
            .expect("a valid list can be extended");
        assert_eq!(extended.map(name), Some(user), "the first match decides");
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    include_str!("../../../src/auth/tls/fixtures/rules.tsv")
        .lines()
        .map(Vec::from)
        .collect()
}
