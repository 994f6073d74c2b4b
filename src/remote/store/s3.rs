//! S3 and compatible servers, through the `object_store` crate.
//!
//! A call borrows a session: a client with a single-threaded runtime, which the calling thread drives. So a download's
//! bytes go from the socket to the sink without a hand-over between threads, and an idle store has no thread.
//!
//! A status of success alone proves nothing: an upload needs its checksum back, and a deletion S3's own response.

mod checksums;
mod connection;
pub(crate) mod credentials;
mod crypto;
mod errors;
mod limit;
mod listing;
#[cfg(test)]
mod tests;

use super::{ObjectInfo, ObjectStore, Page, check_key, read_source};
use crate::{Error, ErrorKind, Result};
use bytes::{Bytes, BytesMut};
use checksums::{Checksums, has_md5, is_same_e_tag};
use connection::{Connection, KmsEncrypted};
use credentials::{CredentialSource, Credentials};
use errors::Failure;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use millstream_client::clock::{nanoseconds, now_ns};
use millstream_client::internal::lock;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, BackoffConfig, ClientOptions, GetOptions, GetResult, HeaderMap,
    ObjectStore as _, ObjectStoreExt, RetryConfig,
};
use std::fmt;
use std::io::{Read, Write};
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Runtime;

/// S3's limit for one object.
const PARTS_MAX: u64 = 10_000;

/// Four attempts, as in the AWS SDK for Java. The broker repeats the whole operation later.
const RETRIES: usize = 3;

/// No retry begins after this time.
const RETRY_TIME: Duration = Duration::from_secs(60);

/// How long the store may be silent during a download or a listing.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the store may take to confirm a write, apart from the time to send it at [`UPLOAD_RATE_MIN`].
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a probe may go unanswered before the write that it accompanies fails; see [`Session::write`].
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// In bytes per second.
const UPLOAD_RATE_MIN: u64 = 256 << 10;

/// S3 closes a connection after about 20 idle seconds, which an idle session would not notice.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// How often a session reads its credentials again, as often as the plugin does.
const CREDENTIALS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct S3Config {
    pub(crate) bucket: String,
    pub(crate) region: String,
    /// Includes the bucket's name unless `path_style` is set.
    pub(crate) endpoint: Option<String>,
    pub(crate) path_style: bool,
    pub(crate) credentials: CredentialSource,
    pub(crate) part_size: u64,
    pub(crate) storage_class: Option<String>,
    pub(crate) check_certificate: bool,
    pub(crate) check_checksum: bool,
    pub(crate) call_timeout: Option<Duration>,
    pub(crate) attempt_timeout: Option<Duration>,
}

impl S3Config {
    fn is_plaintext(&self) -> bool {
        let endpoint = self.endpoint.as_ref();
        endpoint.is_some_and(|url| url.starts_with("http:"))
    }
}

pub(crate) struct S3Store {
    config: S3Config,
    probe_timeout: Duration,
    probe_interval: Duration,
    /// The idle sessions, by [`Purpose`]. There are at most as many as there have been concurrent calls.
    sessions: [Mutex<Vec<Session>>; 2],
}

/// Uploads need a longer timeout, which is a property of the client.
#[derive(Clone, Copy)]
enum Purpose {
    Upload,
    Other,
}

struct Session {
    client: AmazonS3,
    /// Builds more clients with the same connections and credentials.
    builder: AmazonS3Builder,
    runtime: Runtime,
    call_timeout: Option<Duration>,
    probe_timeout: Duration,
    probe_interval: Duration,
    credentials: Credentials,
    credentials_due_ns: u64,
}

impl Session {
    /// A client that signs and sends these headers, which `object_store` does not take for a single request.
    fn client_with(&self, headers: HeaderMap) -> Attempt<AmazonS3> {
        let options = ClientOptions::new().with_default_headers(headers);
        Ok(self.builder.clone().with_client_options(options).build()?)
    }

    fn call<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> Attempt<T> {
        self.runtime.block_on(self.limited(request))
    }

    async fn limited<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Attempt<T> {
        let Some(limit) = self.call_timeout else {
            return Ok(request.await?);
        };
        match tokio::time::timeout(limit, request).await {
            Ok(response) => Ok(response?),
            Err(_) => Err(Failure::TimedOut),
        }
    }

    /// A request of an upload. The client cannot see it make progress, so its timeout allows for a whole part on a slow
    /// link. To tell a slow store from a silent one sooner, a request that takes long is accompanied by probes.
    fn write<T>(
        &self,
        path: &Path,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Attempt<T> {
        self.runtime.block_on(async {
            let response = pin!(self.limited(request));
            let silence = pin!(self.await_silence(path));
            match select(response, silence).await {
                Either::Left((response, _)) => response,
                Either::Right(_) => Err(Failure::Silent(self.probe_timeout)),
            }
        })
    }

    /// Any response to a probe will do, even a refusal.
    async fn await_silence(&self, path: &Path) {
        loop {
            tokio::time::sleep(self.probe_interval).await;
            // The store may lock the key that is being written.
            let absent = Path::from(format!("{path}.probe"));
            let probe = tokio::time::timeout(self.probe_timeout, self.client.head(&absent));
            if probe.await.is_err() {
                return;
            }
        }
    }

    fn get(&self, path: &Path, range: Option<Range<u64>>) -> Attempt<GetResult> {
        let mut options = GetOptions {
            range: range.map(Into::into),
            ..GetOptions::default()
        };
        options.extensions.insert(limit::Download);
        self.call(self.client.get_opts(path, options))
    }

    /// The client resumes a broken response only within the request's [`RETRIES`] and [`RETRY_TIME`]. After that, a request
    /// that has delivered anything is followed by a new one for the rest.
    fn download(
        &self,
        path: &Path,
        range: Option<Range<u64>>,
        sink: &mut dyn Write,
    ) -> Attempt<u64> {
        let response = match self.get(path, range) {
            Err(failure) if failure.is_range_beyond_end() => return Ok(0),
            response => response?,
        };
        let Range { start, end } = response.range;
        let e_tag = response.meta.e_tag.clone();
        let mut body = response.into_stream();
        let mut position = start;
        let mut requested_from = start;
        while let Some(chunk) = self.runtime.block_on(body.next()) {
            match chunk {
                Ok(bytes) if bytes.len() as u64 > end - position => {
                    return Err(Failure::WrongLength);
                }
                Ok(bytes) => {
                    sink.write_all(&bytes)
                        .map_err(|error| Failure::Caller(Error::local(error)))?;
                    position += bytes.len() as u64;
                }
                Err(error) => {
                    if position == requested_from || position == end || e_tag.is_none() {
                        return Err(error.into());
                    }
                    let rest = self.get(path, Some(position..end))?;
                    // The rest must belong to the same version of the object.
                    if rest.meta.e_tag != e_tag {
                        return Err(error.into());
                    }
                    body = rest.into_stream();
                    requested_from = position;
                }
            }
        }
        if position == end {
            Ok(end - start)
        } else {
            Err(Failure::WrongLength)
        }
    }

    /// Confirms an upload whose ETag is not its checksum.
    ///
    /// A store that has verified each part only has to show that it holds the object. It has done so if it returned the
    /// parts' checksums, or if it encrypts with KMS, which hides them. From any other store the object is read back.
    fn confirm_upload(
        &self,
        path: &Path,
        size: u64,
        e_tag: &str,
        checksums: &Checksums,
        are_parts_confirmed: bool,
    ) -> Attempt<()> {
        let is_stored = || {
            if size > 0 && has_md5() {
                let last_byte = self.get(path, Some(size - 1..size))?;
                let stored_e_tag = last_byte.meta.e_tag.as_deref();
                if last_byte.meta.size == size
                    && stored_e_tag.is_some_and(|stored| is_same_e_tag(stored, e_tag))
                    && (are_parts_confirmed || last_byte.extensions.get::<KmsEncrypted>().is_some())
                {
                    return Ok(true);
                }
            }
            // One byte more shows an object that is too long.
            let range = (size > 0).then_some(0..size + 1);
            checksums.matches_download(|sink| self.download(path, range, sink))
        };
        match is_stored() {
            Ok(true) => Ok(()),
            Err(failure) if failure.is_missing_object() => {
                Err(Failure::Unconfirmed("the object does not exist"))
            }
            Err(failure) if !failure.is_range_beyond_end() => Err(failure),
            _ => Err(Failure::Unconfirmed("the object has another checksum")),
        }
    }

    fn delete(&self, path: &Path) -> Attempt<()> {
        let deleted = match self.call(self.client.delete(path)) {
            Err(failure) if failure.is_unconfirmed_deletion() => match self.get(path, Some(0..1)) {
                Err(failure) if !failure.is_range_beyond_end() => Err(failure),
                _ => Err(Failure::Unconfirmed("the object still exists")),
            },
            deleted => deleted,
        };
        match deleted {
            // S3 reports success for a missing object, but some compatible servers do not.
            Err(failure) if failure.is_missing_object() => Ok(()),
            deleted => deleted,
        }
    }
}

type Attempt<T> = std::result::Result<T, Failure>;

impl fmt::Debug for S3Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("S3Store").field(&self.config.bucket).finish()
    }
}

impl S3Store {
    pub(crate) fn new(config: S3Config) -> S3Store {
        S3Store {
            probe_timeout: config.attempt_timeout.unwrap_or(PROBE_TIMEOUT),
            probe_interval: PROBE_INTERVAL,
            config,
            sessions: Default::default(),
        }
    }

    fn with_session<T>(
        &self,
        purpose: Purpose,
        operation: &str,
        key: &str,
        work: impl FnOnce(&Session) -> Attempt<T>,
    ) -> Result<T> {
        let idle = || lock(&self.sessions[purpose as usize]);
        let context = |kind, why: &str| {
            Error::new(
                kind,
                format!(
                    "cannot {operation} s3://{}/{key}: {why}",
                    self.config.bucket
                ),
            )
        };
        let previous = idle().pop();
        let session = self
            .renew(previous, purpose)
            .map_err(|(kind, why)| context(kind, &why))?;
        let result = work(&session).map_err(|failure| match failure {
            Failure::Caller(error) => error,
            failure => {
                let (kind, why) = failure.classify();
                context(kind, &session.credentials.redact(why))
            }
        });
        idle().push(session);
        result
    }

    /// The previous session if its credentials are current, else a new one.
    fn renew(
        &self,
        previous: Option<Session>,
        purpose: Purpose,
    ) -> std::result::Result<Session, (ErrorKind, String)> {
        let previous = match previous {
            Some(session) if now_ns() < session.credentials_due_ns => {
                return Ok(session);
            }
            previous => previous,
        };
        let credentials_due_ns = now_ns() + nanoseconds(CREDENTIALS_INTERVAL);
        let credentials = match (self.config.credentials.resolve(), previous) {
            (Ok(current), Some(session)) if current == session.credentials => {
                return Ok(Session {
                    credentials_due_ns,
                    ..session
                });
            }
            // A file can be incomplete while it is being replaced.
            (Err(_), Some(session)) => {
                return Ok(Session {
                    credentials_due_ns,
                    ..session
                });
            }
            (current, _) => current.map_err(|why| (ErrorKind::Denied, why))?,
        };
        self.open_session(purpose, credentials, credentials_due_ns)
    }

    fn open_session(
        &self,
        purpose: Purpose,
        credentials: Credentials,
        credentials_due_ns: u64,
    ) -> std::result::Result<Session, (ErrorKind, String)> {
        let (client, builder) = self
            .builder(purpose, &credentials)
            .and_then(|builder| Ok((builder.clone().build()?, builder)))
            .map_err(|error| (ErrorKind::Retriable, credentials.redact(error.to_string())))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name("s3-lookup")
            .build();
        Ok(Session {
            client,
            builder,
            runtime: runtime.map_err(|error| (ErrorKind::Retriable, error.to_string()))?,
            call_timeout: self.config.call_timeout,
            probe_timeout: self.probe_timeout,
            probe_interval: self.probe_interval,
            credentials,
            credentials_due_ns,
        })
    }

    fn builder(
        &self,
        purpose: Purpose,
        credentials: &Credentials,
    ) -> object_store::Result<AmazonS3Builder> {
        let config = &self.config;
        let silence = match purpose {
            Purpose::Upload => {
                WRITE_TIMEOUT + Duration::from_secs(config.part_size / UPLOAD_RATE_MIN)
            }
            Purpose::Other => READ_TIMEOUT,
        };
        let read_timeout = config.attempt_timeout.unwrap_or(silence);
        let retry = RetryConfig {
            backoff: BackoffConfig::default(),
            max_retries: RETRIES,
            retry_timeout: RETRY_TIME,
        };
        let mut builder = credentials
            .apply(AmazonS3Builder::new())
            .with_bucket_name(&config.bucket)
            .with_region(&config.region)
            .with_virtual_hosted_style_request(!config.path_style)
            .with_crypto_provider(Arc::new(crypto::OpenSsl))
            .with_retry(retry)
            // Every compatible server has DeleteObject; not all have DeleteObjects.
            .with_disable_bulk_delete(true)
            // The server verifies a signed payload's SHA-256. With TLS, `Content-MD5` is enough.
            .with_unsigned_payload(!config.is_plaintext() && !config.check_checksum && has_md5());
        if let Some(endpoint) = &config.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if let Credentials::Service(_) = credentials {
            // The session's clients share one provider, which caches its credentials and has connections of its own.
            let options = ClientOptions::new()
                .with_allow_invalid_certificates(!config.check_certificate)
                .with_pool_idle_timeout(IDLE_TIMEOUT)
                .with_read_timeout(read_timeout)
                .with_timeout_disabled();
            let issuer = builder
                .clone()
                .with_http_connector(limit::LimitedConnector)
                .with_client_options(options)
                .build()?;
            builder = builder.with_credentials(issuer.credentials().clone());
        }
        let connection = Connection::new(config, read_timeout).map_err(|error| {
            object_store::Error::Generic {
                store: "S3",
                source: error.into(),
            }
        })?;
        Ok(builder.with_http_connector(connection))
    }

    fn attributes(&self) -> Attributes {
        let class = self.config.storage_class.iter();
        class
            .map(|class| (Attribute::StorageClass, class.clone()))
            .collect()
    }

    fn put_whole(
        &self,
        session: &Session,
        path: &Path,
        size: u64,
        source: &mut dyn Read,
    ) -> Attempt<()> {
        let payload = read_part(source, Bytes::new(), size)?;
        let mut checksums = Checksums::new(self.config.part_size);
        let client = session.client_with(checksums.add(&payload)?)?;
        let request = client.put_opts(path, payload.into(), self.attributes().into());
        let e_tag = session.write(path, request)?.e_tag.unwrap_or_default();
        if checksums.matches_last_part(&e_tag) {
            return Ok(());
        }
        session.confirm_upload(path, size, &e_tag, &checksums, false)
    }

    /// Holds one part in memory. An upload that fails is aborted, since S3 charges for its parts.
    fn put_parts(
        &self,
        session: &Session,
        path: &Path,
        size: u64,
        source: &mut dyn Read,
    ) -> Attempt<()> {
        let client = &session.client;
        let part_size = self.config.part_size.max(size.div_ceil(PARTS_MAX));
        let id = session.write(
            path,
            client.create_multipart_opts(path, self.attributes().into()),
        )?;
        let mut checksums = Checksums::new(part_size);
        let mut are_parts_confirmed = true;
        let mut upload = || {
            let mut parts = Vec::new();
            let mut part = Bytes::new();
            for position in (0..size).step_by(part_size as usize) {
                part = read_part(source, part, part_size.min(size - position))?;
                let client = session.client_with(checksums.add(&part)?)?;
                let request = client.put_part(path, &id, parts.len(), part.clone().into());
                let uploaded = session.write(path, request)?;
                are_parts_confirmed &= checksums.matches_last_part(&uploaded.content_id);
                parts.push(uploaded);
            }
            session.write(path, client.complete_multipart(path, &id, parts))
        };
        let completed = upload().inspect_err(|failure| {
            let abort = client.abort_multipart(path, &id);
            if matches!(failure, Failure::Silent(_)) {
                // A timer can only be created inside the runtime.
                let brief = async { tokio::time::timeout(session.probe_interval, abort).await };
                drop(session.runtime.block_on(brief));
            } else {
                drop(session.write(path, abort));
            }
        })?;
        let e_tag = completed.e_tag.unwrap_or_default();
        if checksums.matches_all_parts(&e_tag) {
            return Ok(());
        }
        session.confirm_upload(path, size, &e_tag, &checksums, are_parts_confirmed)
    }
}

/// Reuses the memory of the previous part if the client has let go of it.
fn read_part(source: &mut dyn Read, previous: Bytes, size: u64) -> Attempt<Bytes> {
    let mut part = previous.try_into_mut().unwrap_or_else(|_| BytesMut::new());
    part.resize(size as usize, 0);
    read_source(source, &mut part).map_err(Failure::Caller)?;
    Ok(part.freeze())
}

fn path(key: &str) -> Result<Path> {
    check_key(key)?;
    Path::parse(key).map_err(|error| Error::new(ErrorKind::Unsupported, error.to_string()))
}

impl ObjectStore for S3Store {
    fn put(&self, key: &str, size: u64, source: &mut dyn Read) -> Result<()> {
        let path = path(key)?;
        self.with_session(Purpose::Upload, "write", key, |session| {
            if size > self.config.part_size {
                return self.put_parts(session, &path, size, source);
            }
            self.put_whole(session, &path, size, source)
        })
    }

    fn get(&self, key: &str, range: Option<Range<u64>>, sink: &mut dyn Write) -> Result<u64> {
        let path = path(key)?;
        // HTTP has no empty range.
        if range.as_ref().is_some_and(Range::is_empty) {
            return Ok(0);
        }
        self.with_session(Purpose::Other, "read", key, |session| {
            session.download(&path, range, sink)
        })
    }

    fn delete(&self, key: &str) -> Result<()> {
        let path = path(key)?;
        self.with_session(Purpose::Other, "delete", key, |session| {
            session.delete(&path)
        })
    }

    fn list(&self, prefix: &str, page: Option<&str>) -> Result<Page> {
        let mut options = PaginatedListOptions {
            page_token: page.map(str::to_owned),
            ..PaginatedListOptions::default()
        };
        options.extensions.insert(connection::List);
        let page = self.with_session(Purpose::Other, "list", prefix, |session| {
            session.call(session.client.list_paginated(Some(prefix), options))
        })?;
        let objects = page.result.objects.into_iter().map(|object| ObjectInfo {
            key: object.location.into(),
            size: object.size,
            modified_ms: object.last_modified.timestamp_millis(),
        });
        Ok(Page {
            objects: objects.collect(),
            next: page.page_token.filter(|token| !token.is_empty()),
        })
    }
}
