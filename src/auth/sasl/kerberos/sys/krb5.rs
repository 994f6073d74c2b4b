//! Ticket-granting tickets, in caches that only this process can see.

use super::bindings::{Handle, Library, Ticket, copy_text, library};
use super::c_string;
use crate::sasl::kerberos::error::Error;
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A credential cache in memory. The library adds the service tickets that it gets.
pub struct TicketCache {
    name: String,
}

impl TicketCache {
    /// Logs in to the KDC. Also returns the KDC's Unix time.
    pub fn from_keytab(
        keytab: Option<&str>,
        principal: &str,
    ) -> Result<(TicketCache, Duration), Error> {
        let session = Session::new()?;
        let (client, keytab) = (session.principal(principal)?, session.keytab(keytab)?);
        // SAFETY: the handles are valid, and the null arguments are optional.
        session.store(|library, context, ticket| unsafe {
            let get = library.krb5_get_init_creds_keytab;
            get(
                context,
                ticket,
                client.handle,
                keytab.handle,
                0,
                null(),
                null_mut(),
            )
        })
    }

    /// Copies the tickets of the named cache or the default one, which is never written to. With a `principal`, they
    /// must be its own, and may be in any cache of a collection.
    pub fn copy_of(name: Option<&str>, principal: Option<&str>) -> Result<TicketCache, Error> {
        let session = Session::new()?;
        let (library, context) = (session.library, session.handle);
        let source = match principal {
            Some(principal) => session.cache_of(name, principal)?,
            None => session.cache(name)?,
        };
        let client = session.owner(&source)?;
        let (cache, copy) = session.new_cache(client.handle)?;
        // SAFETY: the handles are valid.
        let code = unsafe { (library.krb5_cc_copy_creds)(context, source.handle, copy.handle) };
        session.check(code)?;
        Ok(cache)
    }

    /// Has the KDC renew the ticket-granting ticket, like `kinit -R`.
    pub fn renewed(&self) -> Result<TicketCache, Error> {
        let session = Session::new()?;
        let old = session.cache(Some(&self.name))?;
        let client = session.owner(&old)?;
        // SAFETY: the handles are valid, and the service is optional.
        let stored = session.store(|library, context, ticket| unsafe {
            (library.krb5_get_renewed_creds)(context, ticket, client.handle, old.handle, null())
        });
        stored.map(|(cache, _)| cache)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }
}

impl Drop for TicketCache {
    fn drop(&mut self) {
        if let Ok(session) = Session::new()
            && let Ok(mut cache) = session.cache(Some(&self.name))
        {
            let handle = std::mem::replace(&mut cache.handle, null_mut());
            // SAFETY: the handle is valid, and is not closed again.
            unsafe { (session.library.krb5_cc_destroy)(session.handle, handle) };
        }
    }
}

/// Empty if the configuration names none.
pub fn default_realm() -> Result<String, Error> {
    let (session, mut realm) = (Session::new()?, null_mut());
    // SAFETY: the output is writable, and is then null or a C string, which is copied before it is freed.
    unsafe {
        (session.library.krb5_get_default_realm)(session.handle, &mut realm);
        let copy = copy_text(realm);
        (session.library.krb5_free_default_realm)(session.handle, realm);
        Ok(copy)
    }
}

/// By how much an authenticator's time may differ from this machine's: `clockskew` in `krb5.conf`.
pub fn clock_skew() -> Result<Duration, Error> {
    const DEFAULT_SECONDS: i32 = 300;
    let (session, mut seconds) = (Session::new()?, DEFAULT_SECONDS);
    // SAFETY: the output is writable.
    let profile = session.open(Kind::Profile, |output| unsafe {
        (session.library.krb5_get_profile)(session.handle, output)
    })?;
    // SAFETY: the profile is open, the names are C strings, and the output is writable. As for the library, a malformed
    // value leaves the default.
    unsafe {
        (session.library.profile_get_integer)(
            profile.handle,
            c"libdefaults".as_ptr(),
            c"clockskew".as_ptr(),
            null(),
            DEFAULT_SECONDS,
            &mut seconds,
        )
    };
    Ok(Duration::from_secs(seconds.unsigned_abs().into()))
}

/// A `krb5_context`, which belongs to one thread and has read the current configuration.
pub(super) struct Session {
    pub library: &'static Library,
    pub handle: Handle,
}

/// An object of a session.
pub(super) struct Owned<'a> {
    session: &'a Session,
    pub handle: Handle,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Cache,
    Keytab,
    Principal,
    Profile,
}

impl Session {
    pub fn new() -> Result<Session, Error> {
        let (library, handle) = (library()?, null_mut());
        let mut session = Session { library, handle };
        // SAFETY: the output is writable.
        let code = unsafe { (library.krb5_init_context)(&mut session.handle) };
        session.check(code).map(|()| session)
    }

    pub fn check(&self, code: i32) -> Result<(), Error> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: the context may be null. The message is a C string, which is copied before it is freed.
        let text = unsafe {
            let message = (self.library.krb5_get_error_message)(self.handle, code);
            let text = copy_text(message);
            (self.library.krb5_free_error_message)(self.handle, message);
            text
        };
        Err(Error::new(code, &text))
    }

    fn open(&self, kind: Kind, open: impl FnOnce(*mut Handle) -> i32) -> Result<Owned<'_>, Error> {
        let (session, mut handle) = (self, null_mut());
        self.check(open(&mut handle))?;
        Ok(Owned {
            session,
            handle,
            kind,
        })
    }

    pub fn principal(&self, name: &str) -> Result<Owned<'_>, Error> {
        let name = c_string(name)?;
        // SAFETY: the name is a C string, and the output is writable.
        self.open(Kind::Principal, |output| unsafe {
            (self.library.krb5_parse_name)(self.handle, name.as_ptr(), output)
        })
    }

    fn owner(&self, cache: &Owned<'_>) -> Result<Owned<'_>, Error> {
        // SAFETY: the cache is open, and the output is writable.
        self.open(Kind::Principal, |output| unsafe {
            (self.library.krb5_cc_get_principal)(self.handle, cache.handle, output)
        })
    }

    pub fn keytab(&self, name: Option<&str>) -> Result<Owned<'_>, Error> {
        let name = name.map(c_string).transpose()?;
        // SAFETY: the name is a C string, and the output is writable.
        self.open(Kind::Keytab, |output| unsafe {
            match &name {
                Some(name) => (self.library.krb5_kt_resolve)(self.handle, name.as_ptr(), output),
                None => (self.library.krb5_kt_default)(self.handle, output),
            }
        })
    }

    fn cache(&self, name: Option<&str>) -> Result<Owned<'_>, Error> {
        let name = name.map(c_string).transpose()?;
        // SAFETY: the name is a C string, and the output is writable.
        self.open(Kind::Cache, |output| unsafe {
            match &name {
                Some(name) => (self.library.krb5_cc_resolve)(self.handle, name.as_ptr(), output),
                None => (self.library.krb5_cc_default)(self.handle, output),
            }
        })
    }

    /// The principal's cache in a collection, such as `DIR` or `KEYRING`. Any other cache is a collection of one.
    fn cache_of(&self, collection: Option<&str>, principal: &str) -> Result<Owned<'_>, Error> {
        let (library, wanted) = (self.library, self.principal(principal)?);
        if let Some(name) = collection.map(c_string).transpose()? {
            // SAFETY: the name is a C string, which the session copies.
            self.check(unsafe { (library.krb5_cc_set_default_name)(self.handle, name.as_ptr()) })?;
        }
        // SAFETY: the principal is valid, and the output is writable.
        let found = self.open(Kind::Cache, |output| unsafe {
            (library.krb5_cc_cache_match)(self.handle, wanted.handle, output)
        });
        found.or_else(|_| {
            // The search skips a cache that is missing or unreadable, and does not say why.
            self.owner(&self.cache(collection)?)?;
            Err(Error::other(format!(
                "the ticket cache is not that of {principal}: run kinit for it, or change the principal"
            )))
        })
    }

    /// An empty cache for a valid principal.
    fn new_cache(&self, client: Handle) -> Result<(TicketCache, Owned<'_>), Error> {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let name = format!("MEMORY:millstream-{number}");
        let opened = self.cache(Some(&name))?;
        let cache = TicketCache { name };
        // SAFETY: the handles are valid.
        self.check(unsafe {
            (self.library.krb5_cc_initialize)(self.handle, opened.handle, client)
        })?;
        Ok((cache, opened))
    }

    /// Puts the ticket that `get` fills in into a new cache. Also returns when its owner logged in.
    fn store(
        &self,
        get: impl FnOnce(&Library, Handle, *mut Ticket) -> i32,
    ) -> Result<(TicketCache, Duration), Error> {
        // SAFETY: a ticket has only integers and raw pointers.
        let mut ticket: Ticket = unsafe { std::mem::zeroed() };
        self.check(get(self.library, self.handle, &mut ticket))?;
        let stored = self.new_cache(ticket.client).and_then(|(cache, opened)| {
            // SAFETY: the cache is open, and the ticket is filled in.
            self.check(unsafe {
                (self.library.krb5_cc_store_cred)(self.handle, opened.handle, &mut ticket)
            })?;
            Ok((cache, Duration::from_secs(ticket.authenticated_at.into())))
        });
        // SAFETY: the cache has made its own copy.
        unsafe { (self.library.krb5_free_cred_contents)(self.handle, &mut ticket) };
        stored
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // SAFETY: the handle is null or a context, whose objects borrow it and so are gone.
        unsafe { (self.library.krb5_free_context)(self.handle) };
    }
}

impl Drop for Owned<'_> {
    fn drop(&mut self) {
        let (library, context) = (self.session.library, self.session.handle);
        if self.handle.is_null() {
            return;
        }
        // SAFETY: the handle is of that kind, and nothing else refers to it.
        unsafe {
            match self.kind {
                Kind::Cache => _ = (library.krb5_cc_close)(context, self.handle),
                Kind::Keytab => _ = (library.krb5_kt_close)(context, self.handle),
                Kind::Principal => (library.krb5_free_principal)(context, self.handle),
                Kind::Profile => (library.profile_release)(self.handle),
            }
        }
    }
}
