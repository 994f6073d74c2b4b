//! The OpenSSL function that the `openssl` crate has no binding for.

use millstream_auth::tls::RawSession;
use std::ffi::{c_int, c_void};

const SSL_KEY_UPDATE_NOT_REQUESTED: c_int = 0;

unsafe extern "C" {
    fn SSL_key_update(ssl: *mut c_void, update_type: c_int) -> c_int;
}

/// Makes an established TLS 1.3 session replace its sending key before its next record.
pub(crate) fn schedule_key_update(session: &mut RawSession) {
    let ssl = std::ptr::from_ref(session.ssl()).cast_mut().cast();
    // SAFETY: a reference to `SslRef` is the `SSL` pointer itself, and the exclusive borrow keeps it alive and unshared.
    // The call fails only while an update is already under way, and then has no effect.
    unsafe { SSL_key_update(ssl, SSL_KEY_UPDATE_NOT_REQUESTED) };
}
