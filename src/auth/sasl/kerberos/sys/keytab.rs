//! One principal's keys, as a keytab has them.

use super::bindings::KeytabEntry;
use super::krb5::Session;
use crate::sasl::kerberos::error::{Error, KEYTAB_END};
use openssl::sha::Sha256;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicU64, Ordering};

/// Calls `use_keytab` with the name of a keytab in memory that has only the principal's keys.
pub(super) fn with_own_keys<T>(
    keytab: Option<&str>,
    principal: &str,
    use_keytab: impl FnOnce(&str) -> Result<T, Error>,
) -> Result<T, Error> {
    static CREATED: AtomicU64 = AtomicU64::new(0);
    let number = CREATED.fetch_add(1, Ordering::Relaxed);
    let (session, name) = (Session::new()?, format!("MEMORY:millstream-{number}"));
    // The library destroys it when its last handle is closed.
    let copy = session.keytab(Some(&name))?;
    for_each_key(&session, keytab, principal, |entry| {
        // SAFETY: the keytab is open, and makes its own copy of the valid entry.
        session.check(unsafe {
            (session.library.krb5_kt_add_entry)(session.handle, copy.handle, entry)
        })
    })?;
    use_keytab(&name)
}

/// It changes with any of the principal's keys, or with a key's version.
pub fn digest_of_keys(keytab: Option<&str>, principal: &str) -> Result<[u8; 32], Error> {
    let mut digest = Sha256::new();
    for_each_key(&Session::new()?, keytab, principal, |entry| {
        let key = &entry.key;
        digest.update(&entry.version.to_be_bytes());
        digest.update(&key.encryption_type.to_be_bytes());
        if !key.contents.is_null() {
            // SAFETY: the library has allocated and written that many bytes.
            digest.update(unsafe { std::slice::from_raw_parts(key.contents, key.length as usize) });
        }
        Ok(())
    })?;
    Ok(digest.finish())
}

fn for_each_key(
    session: &Session,
    keytab: Option<&str>,
    principal: &str,
    mut visit: impl FnMut(&mut KeytabEntry) -> Result<(), Error>,
) -> Result<(), Error> {
    let (library, context) = (session.library, session.handle);
    let (wanted, keytab) = (session.principal(principal)?, session.keytab(keytab)?);
    let mut cursor = null_mut();
    // SAFETY: the keytab is open, and the output is writable.
    let code = unsafe { (library.krb5_kt_start_seq_get)(context, keytab.handle, &mut cursor) };
    session.check(code)?;
    let mut outcome = Ok(());
    while outcome.is_ok() {
        // SAFETY: an entry has only integers and raw pointers. The cursor is the keytab's. The entry is used and freed
        // only if the library has filled it in.
        unsafe {
            let mut entry: KeytabEntry = std::mem::zeroed();
            match (library.krb5_kt_next_entry)(context, keytab.handle, &mut entry, &mut cursor) {
                0 => {
                    if (library.krb5_principal_compare)(context, entry.principal, wanted.handle)
                        != 0
                    {
                        outcome = visit(&mut entry);
                    }
                    (library.krb5_free_keytab_entry_contents)(context, &mut entry);
                }
                KEYTAB_END => break,
                code => outcome = session.check(code),
            }
        }
    }
    // SAFETY: the cursor is the keytab's, and is not used again.
    unsafe { (library.krb5_kt_end_seq_get)(context, keytab.handle, &mut cursor) };
    outcome
}
