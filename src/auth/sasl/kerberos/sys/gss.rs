//! GSS-API security contexts of the Kerberos mechanism (RFC 4121).

use super::bindings::{Buffer, Handle, Library, Oid, OidSet, Store, library};
use super::keytab::with_own_keys;
use super::{TicketCache, c_string};
use crate::sasl::kerberos::error::Error;
use std::ffi::c_int;
use std::ptr::{null, null_mut};
use std::time::Duration;

/// 1.2.840.113554.1.2.2, which leaves out SPNEGO and every other mechanism that the system has.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The name types `service/host@REALM` and `service@host`.
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
const HOST_BASED_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;
const INTEGRITY_FLAG: u32 = 32;
const CONTINUE_NEEDED: u32 = 1;
/// The other bits of a major status only inform.
const ERROR_BITS: u32 = 0xffff_0000;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;

/// An established security context.
pub struct Context {
    library: &'static Library,
    handle: Handle,
}

// SAFETY: a context is not tied to a thread.
unsafe impl Send for Context {}
// SAFETY: every use of the handle takes `&mut self`.
unsafe impl Sync for Context {}

/// A client's first token, and how long the ticket in it is valid.
pub struct Initiated {
    pub context: Context,
    pub token: Vec<u8>,
    pub lifetime: Duration,
}

/// A client whose ticket is valid.
pub struct Accepted {
    pub context: Context,
    /// Empty unless the client has asked for mutual authentication.
    pub token: Vec<u8>,
    pub principal: String,
}

impl Context {
    /// Starts a login to `service` on `host`. It asks the KDC unless the cache has a ticket for that.
    pub fn initiate(cache: &TicketCache, service: &str, host: &str) -> Result<Initiated, Error> {
        let target = Name::import(&format!("{service}@{host}"), HOST_BASED_NAME)?;
        Context::initiate_to(cache, &target)
    }

    /// [`Context::initiate`] for a service's full name.
    pub fn initiate_to_principal(cache: &TicketCache, principal: &str) -> Result<Initiated, Error> {
        Context::initiate_to(cache, &Name::import(principal, PRINCIPAL_NAME)?)
    }

    /// As Java's client, it asks for no mutual authentication: the server proves that it has the session key when it
    /// wraps its offer.
    fn initiate_to(cache: &TicketCache, target: &Name) -> Result<Initiated, Error> {
        // A credential is locked while it waits for the KDC, so logins do not share one.
        let (credential, _) = Credential::of_cache(cache)?;
        let library = credential.library;
        let mut context = Context::empty(library);
        let (mut token, mut seconds) = (Output::new(library), 0);
        // SAFETY: the handles are valid, the outputs are writable, and the null arguments are optional.
        call(library, |minor| unsafe {
            (library.gss_init_sec_context)(
                minor,
                credential.handle,
                &mut context.handle,
                target.handle,
                &oid(KERBEROS),
                INTEGRITY_FLAG,
                0,
                null_mut(),
                null(),
                null_mut(),
                &mut token.buffer,
                null_mut(),
                &mut seconds,
            )
        })?;
        Ok(Initiated {
            context,
            token: token.to_vec(),
            lifetime: Duration::from_secs(seconds.into()),
        })
    }

    /// Fails unless the keytab can be read and has a key of the principal. `None` is the default keytab, or any
    /// principal.
    pub fn check_keytab(keytab: Option<&str>, principal: Option<&str>) -> Result<(), Error> {
        Credential::of_keytab(keytab, principal).map(drop)
    }

    /// Verifies a client's first token with the keys that the keytab has now. It never asks the KDC, and does not
    /// detect replays.
    ///
    /// As in Java, a key also fits a ticket with another version number: keytabs for Active Directory are often made
    /// without the real one. The library only tries that for a credential without a principal, which must not
    /// see the keys of others.
    pub fn accept(keytab: Option<&str>, principal: &str, token: &[u8]) -> Result<Accepted, Error> {
        match Context::accept_as(keytab, Some(principal), token) {
            Err(error) if error.is_unknown_key_version() => {
                with_own_keys(keytab, principal, |own| {
                    Context::accept_as(Some(own), None, token)
                })
            }
            outcome => outcome,
        }
    }

    /// `None` is any principal of the keytab.
    fn accept_as(
        keytab: Option<&str>,
        principal: Option<&str>,
        token: &[u8],
    ) -> Result<Accepted, Error> {
        let credential = Credential::of_keytab(keytab, principal)?;
        let library = credential.library;
        let (mut context, mut client) = (Context::empty(library), Name::empty(library));
        let mut response = Output::new(library);
        // SAFETY: the credential and the token are valid, the outputs are writable, and the null arguments are optional.
        call(library, |minor| unsafe {
            (library.gss_accept_sec_context)(
                minor,
                &mut context.handle,
                credential.handle,
                &input(token),
                null_mut(),
                &mut client.handle,
                null_mut(),
                &mut response.buffer,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(Accepted {
            context,
            token: response.to_vec(),
            principal: client.display()?,
        })
    }

    /// Signs a message, without encrypting it.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let (library, mut token) = (self.library, Output::new(self.library));
        let (message, output) = (input(message), &raw mut token.buffer);
        // SAFETY: the context and the message are valid, and the output is writable.
        call(library, |minor| unsafe {
            (library.gss_wrap)(minor, self.handle, 0, 0, &message, null_mut(), output)
        })?;
        Ok(token.to_vec())
    }

    /// Verifies a wrapped message.
    pub fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        let (library, mut message) = (self.library, Output::new(self.library));
        let (token, output) = (input(token), &raw mut message.buffer);
        // SAFETY: the context and the token are valid, and the output is writable.
        call(library, |minor| unsafe {
            (library.gss_unwrap)(minor, self.handle, &token, output, null_mut(), null_mut())
        })?;
        Ok(message.to_vec())
    }

    fn empty(library: &'static Library) -> Context {
        let handle = null_mut();
        Context { library, handle }
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the handle is null or a context that nothing else refers to.
        unsafe { (self.library.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
    }
}

impl TicketCache {
    /// How long its ticket-granting ticket is still valid.
    pub fn lifetime(&self) -> Result<Duration, Error> {
        Credential::of_cache(self).map(|(_, lifetime)| lifetime)
    }
}

struct Credential {
    library: &'static Library,
    handle: Handle,
}

impl Credential {
    fn of_cache(cache: &TicketCache) -> Result<(Credential, Duration), Error> {
        // Without a keytab of its own, the library would replace an old ticket from the system's client keytab.
        let store = [("ccache", cache.name()), ("client_keytab", "MEMORY:none")];
        Credential::acquire(None, INITIATE, &store)
    }

    fn of_keytab(keytab: Option<&str>, principal: Option<&str>) -> Result<Credential, Error> {
        let name = principal.map(|principal| Name::import(principal, PRINCIPAL_NAME));
        let mut store = Vec::from_iter(keytab.map(|keytab| ("keytab", keytab)));
        // The library's replay cache is a file, which a full disk keeps from growing.
        store.push(("rcache", "none:"));
        Credential::acquire(name.transpose()?.as_ref(), ACCEPT, &store).map(|it| it.0)
    }

    fn acquire(
        name: Option<&Name>,
        usage: c_int,
        store: &[(&str, &str)],
    ) -> Result<(Credential, Duration), Error> {
        let library = library()?;
        let texts = store
            .iter()
            .map(|(key, value)| Ok([c_string(key)?, c_string(value)?]));
        let texts = texts.collect::<Result<Vec<_>, Error>>()?;
        let pairs = Vec::from_iter(texts.iter().map(|it| [it[0].as_ptr(), it[1].as_ptr()]));
        let store = Store {
            count: pairs.len() as u32,
            elements: pairs.as_ptr(),
        };
        let mechanism = oid(KERBEROS);
        let mechanisms = OidSet {
            count: 1,
            elements: &mechanism,
        };
        let (handle, mut seconds) = (null_mut(), 0);
        let mut credential = Credential { library, handle };
        // SAFETY: the name is null or valid, the sets point to live values, and the outputs are writable.
        call(library, |minor| unsafe {
            (library.gss_acquire_cred_from)(
                minor,
                name.map_or(null_mut(), |name| name.handle),
                u32::MAX,
                &mechanisms,
                usage,
                &store,
                &mut credential.handle,
                null_mut(),
                &mut seconds,
            )
        })?;
        Ok((credential, Duration::from_secs(seconds.into())))
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: the handle is null or a credential that nothing else refers to.
        unsafe { (self.library.gss_release_cred)(&mut 0, &mut self.handle) };
    }
}

struct Name {
    library: &'static Library,
    handle: Handle,
}

impl Name {
    fn empty(library: &'static Library) -> Name {
        let handle = null_mut();
        Name { library, handle }
    }

    fn import(text: &str, kind: &'static [u8]) -> Result<Name, Error> {
        let (library, text) = (library()?, c_string(text)?);
        let mut name = Name::empty(library);
        // SAFETY: the text and its type are valid, and the output is writable.
        call(library, |minor| unsafe {
            (library.gss_import_name)(minor, &input(text.as_bytes()), &oid(kind), &mut name.handle)
        })?;
        Ok(name)
    }

    /// Refuses what is not UTF-8: with replacement characters, two principals could become one user.
    fn display(&self) -> Result<String, Error> {
        let (library, mut text) = (self.library, Output::new(self.library));
        // SAFETY: the name is valid, and the output is writable.
        call(library, |minor| unsafe {
            (library.gss_display_name)(minor, self.handle, &mut text.buffer, null_mut())
        })?;
        String::from_utf8(text.to_vec()).map_err(|_| Error::other("the principal is not UTF-8"))
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: the handle is null or a name that nothing else refers to.
        unsafe { (self.library.gss_release_name)(&mut 0, &mut self.handle) };
    }
}

/// A buffer that the library fills.
struct Output {
    library: &'static Library,
    buffer: Buffer,
}

impl Output {
    fn new(library: &'static Library) -> Output {
        let (length, value) = (0, null());
        let buffer = Buffer { length, value };
        Output { library, buffer }
    }

    fn to_vec(&self) -> Vec<u8> {
        if self.buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated and written that many bytes.
        unsafe { std::slice::from_raw_parts(self.buffer.value, self.buffer.length) }.to_vec()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty or the library's.
        unsafe { (self.library.gss_release_buffer)(&mut 0, &mut self.buffer) };
    }
}

fn input(bytes: &[u8]) -> Buffer {
    let (length, value) = (bytes.len(), bytes.as_ptr());
    Buffer { length, value }
}

fn oid(bytes: &'static [u8]) -> Oid {
    let (length, elements) = (bytes.len() as u32, bytes.as_ptr());
    Oid { length, elements }
}

/// Calls a function with its minor status, and describes its failure. No exchange here takes a second token.
fn call(library: &'static Library, function: impl FnOnce(*mut u32) -> u32) -> Result<(), Error> {
    let mut minor = 0;
    let major = function(&mut minor);
    if major & ERROR_BITS == 0 {
        return match major & CONTINUE_NEEDED {
            0 => Ok(()),
            _ => Err(Error::other("the token does not complete a Kerberos login")),
        };
    }
    let describe = |status, kind| {
        let mut text = Output::new(library);
        // SAFETY: the outputs are writable, and the mechanism is optional.
        unsafe {
            (library.gss_display_status)(&mut 0, status, kind, null(), &mut 0, &mut text.buffer)
        };
        String::from_utf8_lossy(&text.to_vec()).into_owned()
    };
    // The library gives a mechanism's status 0 another number, and the text of errno 0.
    let detail = Some(describe(minor, MINOR_STATUS))
        .filter(|text| minor != 0 && !matches!(text.as_str(), "" | "Success" | "Unknown error"));
    let text = detail.unwrap_or_else(|| describe(major, MAJOR_STATUS));
    Err(Error::new(minor.cast_signed(), &text))
}
