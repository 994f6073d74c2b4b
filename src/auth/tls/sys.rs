//! The parts of OpenSSL's verification of chains that the `openssl` crate has no binding for.

#![allow(unsafe_code)]

use super::certificate::SECURITY_LEVEL;
use openssl::error::ErrorStack;
use openssl::stack::StackRef;
use openssl::x509::verify::{X509CheckFlags, X509VerifyParamRef};
use openssl::x509::{X509, X509StoreContextRef};
use std::ffi::{CStr, c_char, c_int, c_void};

/// The index that OpenSSL reserves for the application's data.
const APP_DATA: c_int = 0;

/// Overrules or confirms each result of OpenSSL's checks.
pub(super) type Callback<'a> = &'a mut dyn FnMut(bool, &mut X509StoreContextRef) -> bool;

unsafe extern "C" {
    fn X509_STORE_CTX_set_default(context: *mut c_void, name: *const c_char) -> c_int;
    fn X509_STORE_CTX_get0_param(context: *mut c_void) -> *mut c_void;
    fn X509_STORE_CTX_get0_untrusted(context: *const c_void) -> *const c_void;
    fn X509_STORE_CTX_set_ex_data(context: *mut c_void, index: c_int, data: *mut c_void) -> c_int;
    fn X509_STORE_CTX_get_ex_data(context: *const c_void, index: c_int) -> *mut c_void;
    fn X509_STORE_CTX_set_verify_cb(
        context: *mut c_void,
        callback: unsafe extern "C" fn(is_valid: c_int, context: *mut c_void) -> c_int,
    );
}

/// Verifies the chain of an initialized context as a session does. `purpose` is `ssl_client` or `ssl_server`.
pub(super) fn verify_chain(
    context: &mut X509StoreContextRef,
    purpose: &CStr,
    host_flags: X509CheckFlags,
    mut callback: Callback<'_>,
) -> Result<bool, ErrorStack> {
    let raw: *mut c_void = std::ptr::from_mut(context).cast();
    // SAFETY: a reference to an `X509StoreContextRef` or an `X509VerifyParamRef` is OpenSSL's pointer itself. The
    // context owns its parameters, and is borrowed exclusively. `callback` outlives the verification, after which the
    // context no longer points to it.
    unsafe {
        if X509_STORE_CTX_set_default(raw, purpose.as_ptr()) != 1
            || X509_STORE_CTX_set_ex_data(raw, APP_DATA, (&raw mut callback).cast()) != 1
        {
            return Err(ErrorStack::get());
        }
        let parameters = &mut *X509_STORE_CTX_get0_param(raw).cast::<X509VerifyParamRef>();
        parameters.set_auth_level(SECURITY_LEVEL.into());
        parameters.set_hostflags(host_flags);
        X509_STORE_CTX_set_verify_cb(raw, on_result);
        let result = context.verify_cert();
        X509_STORE_CTX_set_ex_data(raw, APP_DATA, std::ptr::null_mut());
        result
    }
}

/// The certificates that the peer has presented, leaf first.
pub(super) fn presented_chain(context: &X509StoreContextRef) -> Vec<X509> {
    // SAFETY: a reference to an `X509StoreContextRef` or a `StackRef` is OpenSSL's pointer itself. The stack is null, or
    // lives as long as the verification during which the context is borrowed.
    let stack = unsafe {
        let stack = X509_STORE_CTX_get0_untrusted(std::ptr::from_ref(context).cast());
        stack.cast::<StackRef<X509>>().as_ref()
    };
    stack.into_iter().flatten().map(ToOwned::to_owned).collect()
}

unsafe extern "C" fn on_result(is_valid: c_int, context: *mut c_void) -> c_int {
    // SAFETY: OpenSSL passes the context that is being verified. Its data is null, or the callback of `verify_chain`.
    unsafe {
        let callback = X509_STORE_CTX_get_ex_data(context, APP_DATA).cast::<Callback<'_>>();
        let accepts = |callback: &mut Callback<'_>| callback(is_valid != 0, &mut *context.cast());
        callback.as_mut().is_some_and(accepts).into()
    }
}
