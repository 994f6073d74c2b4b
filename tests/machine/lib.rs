//! Skips the tests that this machine cannot run.
//!
//! libtest cannot skip a test that has started, so `build.rs` probes the machine and [`macro@needs`] applies the result.
//! Only tests depend on this package, so a new probe never recompiles the product.

use proc_macro::{TokenStream, TokenTree};

include!(concat!(env!("OUT_DIR"), "/needs.rs"));

/// `#[machine::needs(disk, cachestat)]` above `#[test]` ignores the test, with the reason, unless the machine has all of
/// these. The test must fail where it lacks one, because nothing is ignored with `CI=true`.
#[proc_macro_attribute]
pub fn needs(names: TokenStream, test: TokenStream) -> TokenStream {
    let mut missing = Vec::new();
    for token in names {
        if let TokenTree::Ident(name) = token {
            let name = name.to_string();
            let need = NEEDS.iter().find(|need| need.0 == name);
            let &(_, description, is_met) = need.expect("tests/machine/build.rs lists each need");
            missing.extend((!is_met).then_some(description));
        }
    }
    if missing.is_empty() {
        return test;
    }
    let ignore = format!("#[ignore = \"needs {}\"]", missing.join(" and "));
    TokenStream::from_iter([ignore.parse().expect("a valid attribute"), test])
}
