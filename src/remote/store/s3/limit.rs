//! A size limit for the responses that `object_store` reads into memory: listings, errors and credentials.
//!
//! The crate has no limit of its own, and allocates as much as `Content-Length` announces.

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService, ReqwestConnector,
};

/// The largest such response is a page of a listing: 1,000 keys of up to 1 KiB, which escaping can make six times as long.
pub(super) const BODY_BYTES_MAX: usize = 16 << 20;

/// Marks a request for an object. Its body is streamed, so only an error response is limited.
#[derive(Clone)]
pub(super) struct Download;

/// Connects to the services that issue credentials.
#[derive(Debug)]
pub(super) struct LimitedConnector;

impl HttpConnector for LimitedConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(LimitedClient(client)))
    }
}

#[derive(Debug)]
pub(super) struct LimitedClient(pub(super) HttpClient);

impl HttpService for LimitedClient {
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
            let response = self.0.execute(request).await?;
            if is_download && response.status().is_success() {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let bytes = read_limited(body).await?;
            Ok(HttpResponse::from_parts(head, bytes.into()))
        })
    }
}

pub(super) async fn read_limited(body: HttpResponseBody) -> Result<Vec<u8>, HttpError> {
    let mut chunks = body.bytes_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        if bytes.len() + chunk.len() > BODY_BYTES_MAX {
            let why = format!("the response is larger than {} MiB", BODY_BYTES_MAX >> 20);
            return Err(HttpError::new_boxed(HttpErrorKind::Decode, why.into()));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}
