//! The OpenSSL functions that the `openssl` crate has no binding for.

use millstream_auth::internal::{SslRef, choose_key, set_certificate_request_hook};
use millstream_auth::tls::RawSession;
use std::ffi::{c_int, c_void};

const SSL_KEY_UPDATE_NOT_REQUESTED: c_int = 0;

type CertificateCallback = unsafe extern "C" fn(ssl: *mut c_void, argument: *mut c_void) -> c_int;

unsafe extern "C" {
    fn SSL_key_update(ssl: *mut c_void, update_type: c_int) -> c_int;
    fn SSL_set_cert_cb(ssl: *mut c_void, callback: CertificateCallback, argument: *mut c_void);
    fn SSL_get0_peer_CA_list(ssl: *const c_void) -> *const c_void;
    fn OPENSSL_sk_num(stack: *const c_void) -> c_int;
    fn OPENSSL_sk_value(stack: *const c_void, index: c_int) -> *mut c_void;
    fn X509_NAME_get0_der(name: *const c_void, der: *mut *const u8, length: *mut usize) -> c_int;
}

/// Makes an established TLS 1.3 session replace its sending key before its next record.
pub(crate) fn schedule_key_update(session: &mut RawSession) {
    let ssl = std::ptr::from_ref(session.ssl()).cast_mut().cast();
    // SAFETY: a reference to `SslRef` is the `SSL` pointer itself, and the exclusive borrow keeps it alive and unshared.
    // The call fails only while an update is already under way, and then has no effect.
    unsafe { SSL_key_update(ssl, SSL_KEY_UPDATE_NOT_REQUESTED) };
}

/// Lets the TLS clients of this process choose among several keys by the authorities that a server names.
pub fn enable_key_choice() {
    set_certificate_request_hook(|ssl| {
        let ssl = std::ptr::from_mut(ssl).cast();
        // SAFETY: a reference to `SslRef` is the `SSL` pointer itself, and the callback does not use its argument.
        unsafe { SSL_set_cert_cb(ssl, on_certificate_request, std::ptr::null_mut()) };
    });
}

unsafe extern "C" fn on_certificate_request(ssl: *mut c_void, _: *mut c_void) -> c_int {
    // SAFETY: OpenSSL passes the session whose handshake is running, and allows the callback to set its keys.
    let ssl = unsafe { &mut *ssl.cast::<SslRef>() };
    let authorities = requested_authorities(ssl);
    choose_key(ssl, &authorities).into()
}

fn requested_authorities(ssl: &SslRef) -> Vec<Vec<u8>> {
    // SAFETY: a reference to `SslRef` is the `SSL` pointer itself. The session owns the stack, its names and their
    // encodings, and cannot change while it is borrowed. An absent stack is null, and its length is then -1.
    unsafe {
        let names = SSL_get0_peer_CA_list(std::ptr::from_ref(ssl).cast());
        (0..OPENSSL_sk_num(names))
            .filter_map(|index| {
                let (mut der, mut length) = (std::ptr::null(), 0);
                let name = OPENSSL_sk_value(names, index);
                (X509_NAME_get0_der(name, &raw mut der, &raw mut length) == 1)
                    .then(|| std::slice::from_raw_parts(der, length).to_vec())
            })
            .collect()
    }
}
