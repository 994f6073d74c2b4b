//! Receives requests within their limits, and runs them on blocking threads.

use crate::api::{self, Call};
use crate::failure::{Code, Failure, Result};
use crate::host::Caller;
use crate::limits::{
    ID_THREADS, OTHER_THREADS, QUEUE_MAX, REQUEST_BYTES_MAX, SMALL_RESPONSE_BYTES, URI_BYTES_MAX,
};
use crate::registry::{Registry, Visit};
use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use millstream_client::internal::lock;
use serde_json::json;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

/// The media types of the API, with the preferred one first.
const MEDIA_TYPES: [&str; 3] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
];

struct Server {
    registry: Arc<Registry>,
    ids: Lane,
    others: Lane,
    /// The queue of the thread for large requests, once there has been one. They keep their places in the lanes.
    large: Mutex<Option<mpsc::Sender<Job>>>,
    request_bytes: Arc<Semaphore>,
    response_bytes: Arc<Semaphore>,
}

type Job = Box<dyn FnOnce() + Send>;

struct Lane {
    queue: Arc<Semaphore>,
    threads: Arc<Semaphore>,
}

impl Lane {
    async fn run(&self, work: Work) -> Result<(Result<Body>, Work)> {
        let left = work.visit.deadline.left().unwrap_or_default();
        let thread = timeout(left, self.threads.clone().acquire_owned()).await;
        let thread = thread.ok().and_then(|it| it.ok()).ok_or_else(busy)?;
        let task = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            (work.run(), work)
        });
        task.await
            .map_err(|_| Code::Busy.because("The registry is shutting down"))
    }
}

/// A request on a thread. It goes on if the client disconnects, so it holds the permits.
struct Work {
    registry: Arc<Registry>,
    response_bytes: Arc<Semaphore>,
    visit: Visit,
    call: Call,
    _permits: [OwnedSemaphorePermit; 2],
}

impl Work {
    fn run(&self) -> Result<Body> {
        let mut bytes = api::handle(&self.registry, &self.visit, &self.call)?;
        if bytes.len() <= SMALL_RESPONSE_BYTES {
            return Ok(bytes.into());
        }
        bytes.shrink_to_fit();
        let permit = reserve(&self.response_bytes, bytes.len())?;
        Ok(Bytes::from_owner(Counted { bytes, permit }).into())
    }
}

/// Bytes that count against a budget until they are dropped.
struct Counted {
    bytes: Vec<u8>,
    permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Registry {
    /// Answers every path. A request must have an `Arc<dyn Caller>` as an extension. The limits apply to each router,
    /// and the runtime must have its time driver.
    pub fn routes(self: &Arc<Self>) -> Router {
        let permits = |count| Arc::new(Semaphore::new(count));
        let lane = |threads| Lane {
            queue: permits(QUEUE_MAX),
            threads: permits(threads),
        };
        Router::new().fallback(serve).with_state(Arc::new(Server {
            registry: self.clone(),
            ids: lane(ID_THREADS),
            others: lane(OTHER_THREADS),
            large: Mutex::default(),
            request_bytes: permits(self.budgets.requests),
            response_bytes: permits(self.budgets.responses),
        }))
    }
}

/// A response with Confluent's error body.
pub fn error_response(status: StatusCode, error_code: u32, message: &str) -> Response {
    let body = json!({ "error_code": error_code, "message": message });
    respond(status, body.to_string().into())
}

fn respond(status: StatusCode, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static(MEDIA_TYPES[0]),
    );
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    response
}

async fn serve(State(server): State<Arc<Server>>, request: Request) -> Response {
    let accepted = text(request.headers(), "accept");
    let media_type = MEDIA_TYPES.into_iter().find(|name| accepted.contains(name));
    let is_recent_client = accepts_unknown_properties(request.headers());
    let mut response = match server.answer(request).await {
        Ok(body) => respond(StatusCode::OK, body),
        Err(Failure { code, message }) => {
            // Clients from before Confluent's 8.2 send no such header, and may compare the code with 409.
            let code = match code {
                Code::Incompatible if is_recent_client => Code::IncompatibleSchema,
                code => code,
            };
            let status =
                StatusCode::from_u16(code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            error_response(status, code as u32, &message)
        }
    };
    if let Some(name) = media_type {
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, HeaderValue::from_static(name));
    }
    response
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

fn accepts_unknown_properties(headers: &HeaderMap) -> bool {
    text(headers, "confluent-accept-unknown-properties").eq_ignore_ascii_case("true")
}

fn busy() -> Failure {
    Code::Busy.because("The registry has too many requests; try again")
}

fn reserve(budget: &Arc<Semaphore>, count: usize) -> Result<OwnedSemaphorePermit> {
    let count = u32::try_from(count).map_err(|_| busy())?;
    budget
        .clone()
        .try_acquire_many_owned(count)
        .map_err(|_| busy())
}

impl Server {
    async fn answer(&self, request: Request) -> Result<Body> {
        let (head, body) = request.into_parts();
        let caller = head.extensions.get::<Arc<dyn Caller>>().cloned();
        let caller = caller.ok_or_else(|| Code::Unauthenticated.because("Unauthorized"))?;
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        if path.len() + query.len() > URI_BYTES_MAX {
            return Err(Code::UriTooLong.because(format!("A URL may have {URI_BYTES_MAX} bytes")));
        }
        let too_slow =
            |_| Code::RequestTimeout.because("The request's body has not arrived in time");
        let body = timeout(self.registry.timeout(), self.receive(body)).await;
        let Counted { bytes, permit } = body.map_err(too_slow)??;
        if !bytes.is_empty() {
            check_media_type(text(&head.headers, "content-type"))?;
        }
        let wants_details = accepts_unknown_properties(&head.headers);
        let call = Call::new(head.method, path, query, bytes, wants_details)?;

        let lane = if call.is_lookup_by_id() {
            &self.ids
        } else {
            &self.others
        };
        let place = reserve(&lane.queue, 1)?;
        let visit = self.registry.visit(caller);
        let work = Work {
            registry: self.registry.clone(),
            response_bytes: self.response_bytes.clone(),
            visit,
            call,
            _permits: [permit, place],
        };
        let (mut result, mut work) = lane.run(work).await?;
        // This failure has changed nothing.
        if result.as_ref().is_err_and(|it| it.code == Code::Store)
            && self.registry.await_recovery(work.visit.deadline).await
        {
            (result, work) = lane.run(work).await?;
        }
        match result {
            Err(failure) if failure.code == Code::NeedsMemory => self.run_large(work).await,
            result => result,
        }
    }

    async fn run_large(&self, mut work: Work) -> Result<Body> {
        work.visit.is_large = true;
        let (sender, response) = oneshot::channel();
        let job = move || {
            if !sender.is_closed() && work.visit.deadline.left().is_some() {
                let _ = sender.send(work.run());
            }
        };
        self.large_queue()?
            .send(Box::new(job))
            .map_err(|_| busy())?;
        response.await.map_err(|_| busy())?
    }

    fn large_queue(&self) -> Result<mpsc::Sender<Job>> {
        let mut queue = lock(&self.large);
        if let Some(sender) = &*queue {
            return Ok(sender.clone());
        }
        let (sender, jobs) = mpsc::channel::<Job>();
        let thread = thread::Builder::new().name("registry-large".into());
        thread
            .spawn(move || jobs.into_iter().for_each(|job| job()))
            .map_err(|_| busy())?;
        Ok(queue.insert(sender).clone())
    }

    /// Only bytes that have arrived count against the budget, so a slow client cannot use it up cheaply.
    async fn receive(&self, mut body: Body) -> Result<Counted> {
        let too_large = || {
            Code::RequestTooLarge.because(format!("A request may have {REQUEST_BYTES_MAX} bytes"))
        };
        if body.size_hint().lower() > REQUEST_BYTES_MAX as u64 {
            return Err(too_large());
        }
        let mut received = Counted {
            bytes: Vec::new(),
            permit: reserve(&self.request_bytes, 0)?,
        };
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            let frame = frame.map_err(|error| {
                Code::BadRequest.because(format!("The request is incomplete: {error}"))
            })?;
            let data = frame.into_data().unwrap_or_default();
            if received.bytes.len() + data.len() > REQUEST_BYTES_MAX {
                return Err(too_large());
            }
            received
                .permit
                .merge(reserve(&self.request_bytes, data.len())?);
            received.bytes.extend_from_slice(&data);
        }
        Ok(received)
    }
}

/// This also refuses the forms that any web page can make a browser send.
fn check_media_type(content_type: &str) -> Result<()> {
    let name = content_type.split(';').next().unwrap_or_default().trim();
    let mut known = MEDIA_TYPES
        .into_iter()
        .chain(["application/octet-stream", ""]);
    match known.any(|known| known.eq_ignore_ascii_case(name)) {
        true => Ok(()),
        false => Err(Code::UnsupportedMediaType
            .because(format!("The Content-Type must be {}", MEDIA_TYPES[0]))),
    }
}
