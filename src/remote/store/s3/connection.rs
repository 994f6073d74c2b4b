//! The HTTP client for the bucket. It accepts only responses that can be the store's own.
//!
//! A gateway in front of the store may redirect a request, or answer it with a page and status 200. `object_store`'s
//! own client would follow the redirect, and take the page for a deletion, an empty listing or an object's bytes.

use super::limit::{Download, LimitedClient, read_limited};
use super::{IDLE_TIMEOUT, S3Config, listing};
use futures_util::future::BoxFuture;
use millstream_client::clock::now_ns;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, StatusCode};
use std::fmt;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Marks a request for a page of a listing.
#[derive(Clone)]
pub(super) struct List;

/// Marks a download of an object that is encrypted with a KMS key, whose ETag is therefore not its MD5.
#[derive(Clone)]
pub(super) struct KmsEncrypted;

/// A deletion was answered with a success other than S3's 204. That may come from a compatible server, or from a gateway.
#[derive(Debug)]
pub(super) struct UnconfirmedDeletion;

impl fmt::Display for UnconfirmedDeletion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the response does not confirm the deletion")
    }
}

impl std::error::Error for UnconfirmedDeletion {}

/// A pool of connections, shared by all clients that are built with it.
#[derive(Clone, Debug)]
pub(super) struct Connection(HttpClient);

impl Connection {
    pub(super) fn new(config: &S3Config, read_timeout: Duration) -> reqwest::Result<Connection> {
        let client = reqwest::Client::builder()
            .user_agent(concat!("millstream/", env!("CARGO_PKG_VERSION")))
            .redirect(reqwest::redirect::Policy::none())
            .https_only(!config.is_plaintext())
            .tls_danger_accept_invalid_certs(!config.check_certificate)
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(read_timeout)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .dns_resolver(AnyAddress)
            .build()?;
        let limited = LimitedClient(HttpClient::new(client));
        Ok(Connection(HttpClient::new(limited)))
    }
}

impl HttpConnector for Connection {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Connection {
    // The signature that `async_trait` gives the trait's method.
    fn call<'client, 'future>(
        &'client self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'client: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            let is_download = request.extensions().get::<Download>().is_some();
            let is_list = request.extensions().get::<List>().is_some();
            let is_deletion = request.method() == Method::DELETE;
            let response = self.0.execute(request).await?;
            let status = response.status();
            if is_download && (status.is_success() || status == StatusCode::RANGE_NOT_SATISFIABLE) {
                return check_download(response);
            }
            if is_deletion && status.is_success() && status != StatusCode::NO_CONTENT {
                return Err(HttpError::new(HttpErrorKind::Decode, UnconfirmedDeletion));
            }
            if is_list && status.is_success() {
                let (head, body) = response.into_parts();
                let body = read_limited(body).await?;
                let page = listing::usable_part(&String::from_utf8_lossy(&body)).map_err(reject)?;
                return Ok(HttpResponse::from_parts(head, page.into()));
            }
            Ok(response)
        })
    }
}

/// A web server also serves ranges of its pages, which would pass for a damaged object.
fn check_download(mut response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let begins = |name: &str, start: &str| {
        let value = response.headers().get(name);
        value.is_some_and(|value| value.as_bytes().starts_with(start.as_bytes()))
    };
    if begins(CONTENT_TYPE.as_str(), "text/html") {
        return Err(reject("the response is a web page, not an object"));
    }
    if begins("x-amz-server-side-encryption", "aws:kms") {
        response.extensions_mut().insert(KmsEncrypted);
    }
    Ok(response)
}

fn reject(why: &'static str) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Decode, why.into())
}

/// Spreads the connections over a name's addresses, which the system's resolver returns in a fixed order.
struct AnyAddress;

impl Resolve for AnyAddress {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<_> =
                tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let first = (now_ns() / 1000).checked_rem(addresses.len() as u64);
            addresses.rotate_left(first.unwrap_or(0) as usize);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
