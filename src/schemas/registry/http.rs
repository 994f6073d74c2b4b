//! Sends requests of Confluent's REST API to a registry's URLs, and fetches schemas from them or from a broker.
//!
//! Redirects are not followed and proxies are not used, so requests and credentials go only to the configured hosts. No
//! message of a lookup has the credentials or any part of such a host's response.

use super::rest::{self, RestError};
use super::{
    Cluster, Document, LookupError, OVERHEAD_BYTES, RegistrySettings, Selector, retry_time,
};
use crate::framing::SchemaId;
use crate::limits::{RESPONSE_BYTES_MAX, RESPONSE_LIFETIME, STORED_BYTES_MAX};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_client::clock::now_ns;
use millstream_client::internal::{Deadline, RestRequest, RestResponse};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use ureq::http::{Request, Response, Uri};
use ureq::tls::{PemItem, RootCerts, TlsConfig, TlsProvider, parse_pem};
use ureq::{Agent, Body};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

pub struct Http {
    agent: Agent,
    /// The one that answered last is first.
    servers: Vec<Server>,
    responses: BTreeMap<Selector, (Deadline, Arc<Document>)>,
    response_bytes: usize,
    /// Until when no request is sent, and why.
    outage: Option<(Deadline, String)>,
}

struct Server {
    /// Without credentials and without a slash at the end.
    url: String,
    authorization: Option<String>,
}

/// Why a server has not returned a schema.
enum Fault {
    /// Another server would answer the same.
    Final(String),
    /// It may still return other schemas, and another server this one.
    Request(String),
    /// It returns no schemas.
    Server(String),
}

impl Http {
    pub fn new(urls: &str, settings: &RegistrySettings) -> Result<Http, String> {
        let servers = urls
            .split(',')
            .map(|url| Server::parse(url.trim(), settings.user_info.as_deref()));
        let servers = servers.collect::<Option<_>>();
        let roots = match &settings.ca_file {
            Some(path) => {
                read_authorities(path).map_err(|error| format!("{}: {error}", path.display()))?
            }
            None => RootCerts::PlatformVerifier,
        };
        let tls = TlsConfig::builder()
            .provider(TlsProvider::NativeTls)
            .root_certs(roots);
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .proxy(None)
            .max_redirects(0)
            .max_idle_connections(0)
            .http_status_as_error(false)
            .timeout_global(Some(settings.timeout));
        Ok(Http {
            agent: config.build().into(),
            servers: servers.ok_or(
                "the schema registry's URL is not of the form http[s]://host[:port][/path]",
            )?,
            responses: BTreeMap::new(),
            response_bytes: 0,
            outage: None,
        })
    }

    pub fn find(&mut self, selector: &Selector) -> Result<Arc<Document>, LookupError> {
        let started_ns = now_ns();
        let known = self
            .responses
            .get(selector)
            .filter(|(until, _)| until.left().is_some());
        if let Some((_, document)) = known {
            return Ok(document.clone());
        }
        if let Some((_, reason)) = self
            .outage
            .as_ref()
            .filter(|(until, _)| until.left().is_some())
        {
            return Err(LookupError::Unavailable(reason.clone()));
        }
        let (mut reason, mut refusal) = (String::new(), None);
        for _ in 0..self.servers.len() {
            match self.get(selector) {
                Ok(document) => return Ok(self.keep(selector, document)),
                Err(Fault::Final(cause)) => return Err(LookupError::Unusable(cause)),
                Err(Fault::Request(cause)) => refusal = Some(cause),
                Err(Fault::Server(cause)) => reason = cause,
            }
            self.servers.rotate_left(1);
        }
        if let Some(cause) = refusal {
            return Err(LookupError::Unusable(cause));
        }
        self.outage = Some((retry_time(started_ns), reason.clone()));
        Err(LookupError::Unavailable(reason))
    }

    fn keep(&mut self, selector: &Selector, document: Document) -> Arc<Document> {
        let document = Arc::new(document);
        if !matches!(selector, Selector::Subject(_, None)) {
            let bytes = document.bytes() + 2 * OVERHEAD_BYTES;
            self.response_bytes += bytes;
            if self.response_bytes > STORED_BYTES_MAX {
                self.responses.clear();
                self.response_bytes = bytes;
            }
            self.responses.insert(
                selector.clone(),
                (Deadline::after(RESPONSE_LIFETIME), document.clone()),
            );
        }
        document
    }

    /// Tries the servers in turn. A deletion that may have arrived is not repeated, because it could delete more.
    pub fn call(&mut self, request: RestRequest<'_>) -> Result<RestResponse, String> {
        let mut result = Err(String::new());
        for _ in 0..self.servers.len() {
            let response = self.send(request).and_then(|mut response| {
                let (status, body) = (response.status().as_u16(), read_body(&mut response)?);
                Ok(RestResponse { status, body })
            });
            let is_unsent = matches!(
                &response,
                Err(ureq::Error::HostNotFound | ureq::Error::ConnectionFailed)
            ) || matches!(&response, Err(ureq::Error::Io(it)) if it.kind() == ErrorKind::ConnectionRefused);
            let url = &self.servers[0].url;
            result = response.map_err(|error| {
                format!(
                    "the schema registry at {url} is unreachable: {}",
                    cause(&error)
                )
            });
            if result.as_ref().is_ok_and(|it| it.status < 500)
                || request.method == "DELETE" && !is_unsent
            {
                break;
            }
            self.servers.rotate_left(1);
        }
        result
    }

    fn send(&self, request: RestRequest<'_>) -> Result<Response<Body>, ureq::Error> {
        let Server { url, authorization } = &self.servers[0];
        let mut head = Request::builder()
            .method(request.method)
            .uri(format!("{url}{}", request.target))
            .header("Accept", format!("{MEDIA_TYPE}, application/json"))
            .header("Confluent-Accept-Unknown-Properties", "true");
        if let Some(authorization) = authorization {
            head = head.header("Authorization", authorization);
        }
        match request.body {
            [] => self.agent.run(head.body(())?),
            body => (self.agent).run(head.header("Content-Type", MEDIA_TYPE).body(body)?),
        }
    }

    fn get(&self, selector: &Selector) -> Result<Document, Fault> {
        let url = &self.servers[0].url;
        let describe = |what: String| format!("the schema registry at {url} {what}");
        let unavailable = |what| Fault::Server(describe(what));
        let unusable = |what| Fault::Final(describe(what));
        let failed = |what| Fault::Request(describe(what));
        let path = path(selector);
        let mut response = self
            .send(rest::get(&path))
            .map_err(|error| unavailable(format!("is unreachable: {}", cause(&error))))?;
        match response.status().as_u16() {
            200 => {}
            404 => return Err(unusable(format!("has no {selector}"))),
            401 => return Err(unavailable("needs other credentials (status 401)".into())),
            status @ 300..=399 => {
                return Err(unavailable(format!(
                    "redirects (status {status}), which is not followed"
                )));
            }
            status @ (408 | 429 | 502..=504) => {
                return Err(unavailable(format!("responds with status {status}")));
            }
            status => {
                return Err(failed(format!(
                    "responds with status {status} for {selector}"
                )));
            }
        }
        let body = read_body(&mut response).map_err(|error| match error {
            ureq::Error::BodyExceedsLimit(_) => {
                unusable(format!("sends too large a response for {selector}"))
            }
            error => unavailable(format!("is unreachable: {}", cause(&error))),
        })?;
        serde_json::from_slice(&body)
            .map_err(|_| failed(format!("responds with no schema for {selector}")))
    }
}

impl Server {
    /// Credentials in the URL go before `user_info`.
    fn parse(url: &str, user_info: Option<&str>) -> Option<Server> {
        let (scheme, rest) = url.split_once("://")?;
        let (user_info, rest) = match rest.rsplit_once('@') {
            Some((given, rest)) => (Some(percent_decode_str(given).collect::<Vec<u8>>()), rest),
            None => (user_info.map(|text| text.as_bytes().to_vec()), rest),
        };
        let url = format!(
            "{}://{}",
            scheme.to_ascii_lowercase(),
            rest.trim_end_matches('/')
        );
        let uri: Uri = url.parse().ok()?;
        let is_valid = matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
            && (uri.port().is_some() || uri.host() == uri.authority().map(|it| it.as_str()))
            && !url.contains(['?', '#']);
        is_valid.then(|| Server {
            url,
            authorization: user_info.map(|bytes| format!("Basic {}", STANDARD.encode(bytes))),
        })
    }
}

/// `None` if the broker has no registry.
pub fn ask_broker(
    cluster: &mut dyn Cluster,
    selector: &Selector,
) -> Result<Option<Arc<Document>>, LookupError> {
    let missing = || LookupError::Unusable(format!("the schema registry has no {selector}"));
    let unavailable =
        |cause| LookupError::Unavailable(format!("the schema registry is unavailable: {cause}"));
    let path = path(selector);
    let response = cluster.call_registry(rest::get(&path));
    let Some(response) = response.map_err(|error| unavailable(error.to_string()))? else {
        return Ok(None);
    };
    match rest::parse(response) {
        Ok(document) => Ok(Some(Arc::new(document))),
        Err(RestError { status: 404, .. }) => Err(missing()),
        Err(error @ RestError { status: 500.., .. }) => Err(unavailable(error.message)),
        Err(error) => Err(LookupError::Unusable(error.message)),
    }
}

fn read_body(response: &mut Response<Body>) -> Result<Vec<u8>, ureq::Error> {
    let body = response.body_mut().with_config();
    body.limit(RESPONSE_BYTES_MAX).read_to_vec()
}

fn path(selector: &Selector) -> String {
    match selector {
        Selector::Id(id @ SchemaId::Number(_)) => format!("/schemas/ids/{id}"),
        Selector::Id(id @ SchemaId::Guid(_)) => format!("/schemas/guids/{id}"),
        Selector::Subject(name, version) => {
            let name = rest::segment(name);
            match version {
                // Old records may reference a version that is soft-deleted.
                Some(version) => format!("/subjects/{name}/versions/{version}?deleted=true"),
                None => format!("/subjects/{name}/versions/latest"),
            }
        }
    }
}

fn cause(error: &ureq::Error) -> String {
    match error {
        ureq::Error::Io(error) => error.to_string(),
        ureq::Error::Timeout(_) => "the request timed out".into(),
        error => error.to_string(),
    }
}

fn read_authorities(path: &Path) -> Result<RootCerts, String> {
    let pem = std::fs::read(path).map_err(|error| error.to_string())?;
    let certificates = parse_pem(&pem).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    let certificates: Vec<_> = certificates.collect();
    match certificates.is_empty() {
        true => Err("the file has no certificate in PEM format".into()),
        false => Ok(RootCerts::new_with_certs(&certificates)),
    }
}
