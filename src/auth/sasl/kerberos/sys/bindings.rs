//! The declarations of `libgssapi_krb5.so.2`, and of `libkrb5.so.3`, which it depends on.

use crate::sasl::kerberos::error::Error;
use std::ffi::{CStr, c_char, c_int, c_long, c_void};
use std::sync::LazyLock;

const FILE: &CStr = c"libgssapi_krb5.so.2";

/// Any of the library's opaque pointers.
pub(super) type Handle = *mut c_void;

/// `gss_buffer_desc`.
#[repr(C)]
pub(super) struct Buffer {
    pub length: usize,
    pub value: *const u8,
}

/// `gss_OID_desc`.
#[repr(C)]
pub(super) struct Oid {
    pub length: u32,
    pub elements: *const u8,
}

/// `gss_OID_set_desc`.
#[repr(C)]
pub(super) struct OidSet {
    pub count: usize,
    pub elements: *const Oid,
}

/// `gss_key_value_set_desc`, whose elements are pairs of a key and a value.
#[repr(C)]
pub(super) struct Store {
    pub count: u32,
    pub elements: *const [*const c_char; 2],
}

/// `krb5_data`.
#[repr(C)]
struct Data {
    magic: i32,
    length: u32,
    data: *mut c_char,
}

/// `krb5_keyblock`.
#[repr(C)]
pub(super) struct Key {
    magic: i32,
    pub encryption_type: i32,
    pub length: u32,
    pub contents: *mut u8,
}

/// `krb5_keytab_entry`.
#[repr(C)]
pub(super) struct KeytabEntry {
    magic: i32,
    pub principal: Handle,
    written_at: u32,
    pub version: u32,
    pub key: Key,
}

/// `krb5_creds`. Times are Unix seconds.
#[repr(C)]
pub(super) struct Ticket {
    magic: i32,
    pub client: Handle,
    server: Handle,
    key: Key,
    pub authenticated_at: u32,
    starts_at: u32,
    ends_at: u32,
    renewable_until: u32,
    is_session_key: u32,
    flags: i32,
    addresses: Handle,
    ticket: Data,
    second_ticket: Data,
    authorization_data: Handle,
}

macro_rules! functions {
    ($(fn $name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub(super) struct Library {
            $(pub $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        impl Library {
            fn resolve(file: Handle) -> Result<Library, String> {
                Ok(Library {$(
                    $name: {
                        type Function = unsafe extern "C" fn($($argument),*) $(-> $result)?;
                        let address = symbol(file, concat!(stringify!($name), "\0"))?;
                        // SAFETY: the symbol is a function with this signature, and the library is never unloaded.
                        unsafe { std::mem::transmute::<Handle, Function>(address) }
                    },
                )*})
            }
        }
    };
}

functions! {
    fn gss_accept_sec_context(
        *mut u32, *mut Handle, Handle, *const Buffer, Handle, *mut Handle, *mut Handle, *mut Buffer, *mut u32,
        *mut u32, *mut Handle
    ) -> u32;
    fn gss_acquire_cred_from(
        *mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut Handle, *mut u32
    ) -> u32;
    fn gss_delete_sec_context(*mut u32, *mut Handle, *mut Buffer) -> u32;
    fn gss_display_name(*mut u32, Handle, *mut Buffer, *mut Handle) -> u32;
    fn gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    fn gss_import_name(*mut u32, *const Buffer, *const Oid, *mut Handle) -> u32;
    fn gss_init_sec_context(
        *mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer, *mut Handle, *mut Buffer,
        *mut u32, *mut u32
    ) -> u32;
    fn gss_release_buffer(*mut u32, *mut Buffer) -> u32;
    fn gss_release_cred(*mut u32, *mut Handle) -> u32;
    fn gss_release_name(*mut u32, *mut Handle) -> u32;
    fn gss_unwrap(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
    fn gss_wrap(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;

    fn krb5_cc_cache_match(Handle, Handle, *mut Handle) -> i32;
    fn krb5_cc_close(Handle, Handle) -> i32;
    fn krb5_cc_copy_creds(Handle, Handle, Handle) -> i32;
    fn krb5_cc_default(Handle, *mut Handle) -> i32;
    fn krb5_cc_destroy(Handle, Handle) -> i32;
    fn krb5_cc_get_principal(Handle, Handle, *mut Handle) -> i32;
    fn krb5_cc_initialize(Handle, Handle, Handle) -> i32;
    fn krb5_cc_resolve(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_cc_set_default_name(Handle, *const c_char) -> i32;
    fn krb5_cc_store_cred(Handle, Handle, *mut Ticket) -> i32;
    fn krb5_free_context(Handle);
    fn krb5_free_cred_contents(Handle, *mut Ticket);
    fn krb5_free_default_realm(Handle, *mut c_char);
    fn krb5_free_error_message(Handle, *const c_char);
    fn krb5_free_keytab_entry_contents(Handle, *mut KeytabEntry) -> i32;
    fn krb5_free_principal(Handle, Handle);
    fn krb5_get_default_realm(Handle, *mut *mut c_char) -> i32;
    fn krb5_get_error_message(Handle, i32) -> *const c_char;
    fn krb5_get_init_creds_keytab(Handle, *mut Ticket, Handle, Handle, i32, *const c_char, Handle) -> i32;
    fn krb5_get_profile(Handle, *mut Handle) -> i32;
    fn krb5_get_renewed_creds(Handle, *mut Ticket, Handle, Handle, *const c_char) -> i32;
    fn krb5_init_context(*mut Handle) -> i32;
    fn krb5_kt_add_entry(Handle, Handle, *mut KeytabEntry) -> i32;
    fn krb5_kt_close(Handle, Handle) -> i32;
    fn krb5_kt_default(Handle, *mut Handle) -> i32;
    fn krb5_kt_end_seq_get(Handle, Handle, *mut Handle) -> i32;
    fn krb5_kt_next_entry(Handle, Handle, *mut KeytabEntry, *mut Handle) -> i32;
    fn krb5_kt_resolve(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_kt_start_seq_get(Handle, Handle, *mut Handle) -> i32;
    fn krb5_parse_name(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_principal_compare(Handle, Handle, Handle) -> u32;

    fn profile_get_integer(Handle, *const c_char, *const c_char, *const c_char, c_int, *mut c_int) -> c_long;
    fn profile_release(Handle);
}

pub(super) fn library() -> Result<&'static Library, Error> {
    static LIBRARY: LazyLock<Result<Library, String>> = LazyLock::new(|| load(FILE));
    LIBRARY.as_ref().map_err(Error::other)
}

fn load(name: &CStr) -> Result<Library, String> {
    // SAFETY: the name ends with a null character. The library's initializers only set up its own state.
    let file = unsafe { libc::dlopen(name.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
    let library = if file.is_null() {
        Err(last_error())
    } else {
        Library::resolve(file)
    };
    if library.is_ok() {
        // SAFETY: the handler has the right signature, and ignores its argument.
        unsafe { on_exit(exit_without_destructors, std::ptr::null_mut()) };
    }
    library.map_err(|cause| {
        format!(
            "GSSAPI needs MIT Kerberos: install the package libgssapi-krb5-2 (Debian) or krb5-libs (Red Hat); {cause}"
        )
    })
}

unsafe extern "C" {
    fn on_exit(handler: extern "C" fn(c_int, Handle), argument: Handle) -> c_int;
}

/// The library's destructors free its locks, and it aborts if another thread is using it then. That thread may be waiting for
/// the KDC, so it cannot be joined. glibc runs this handler before the destructors.
extern "C" fn exit_without_destructors(status: c_int, _: Handle) {
    // SAFETY: a null stream stands for all streams. Rust has flushed its own before it called `exit`.
    unsafe {
        libc::fflush(std::ptr::null_mut());
        libc::_exit(status)
    }
}

fn symbol(file: Handle, name: &str) -> Result<Handle, String> {
    // SAFETY: the file is open, and the name ends with a null character.
    let address = unsafe { libc::dlsym(file, name.as_ptr().cast()) };
    if address.is_null() {
        return Err(last_error());
    }
    Ok(address)
}

fn last_error() -> String {
    // SAFETY: the message belongs to this thread, and is copied before its next call.
    unsafe { copy_text(libc::dlerror()) }
}

/// # Safety
/// `text` is null or a C string.
pub(super) unsafe fn copy_text(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: by the caller's promise.
    let text = unsafe { CStr::from_ptr(text) };
    text.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_library_or_function_names_the_package() {
        for (file, cause) in [
            (c"libgssapi_missing.so.2", "libgssapi_missing.so.2"),
            (c"libm.so.6", "gss_accept_sec_context"),
        ] {
            let error = load(file).err().unwrap();
            assert!(
                error.contains("krb5-libs") && error.contains(cause),
                "{error}"
            );
        }
    }
}
