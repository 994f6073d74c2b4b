//! From S3's error responses to an [`ErrorKind`] and one line.
//!
//! Only a response's `Code` and `Message` are quoted. The rest can repeat the access key and the session token.

use super::connection::UnconfirmedDeletion;
use crate::{Error, ErrorKind};
use object_store::RetryError;
use std::time::Duration;

/// The characters that are quoted of a response's element.
const QUOTE_MAX: usize = 400;

pub(super) enum Failure {
    Request(object_store::Error),
    /// `s3.api.call.timeout` has passed.
    TimedOut,
    /// A probe has had no response for so long.
    Silent(Duration),
    /// The body's length differs from that in the headers.
    WrongLength,
    /// A write was answered with success, but the store's state contradicts that.
    Unconfirmed(&'static str),
    /// The source or the sink failed.
    Caller(Error),
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        Failure::Request(error)
    }
}

impl Failure {
    pub(super) fn is_range_beyond_end(&self) -> bool {
        matches!(self, Failure::Request(error) if matches!(response(error), Some((416, _))))
    }

    pub(super) fn is_missing_object(&self) -> bool {
        self.classify().0 == ErrorKind::MissingObject
    }

    pub(super) fn is_unconfirmed_deletion(&self) -> bool {
        matches!(self, Failure::Request(error) if causes(error).any(|cause| cause.is::<UnconfirmedDeletion>()))
    }

    pub(super) fn classify(&self) -> (ErrorKind, String) {
        match self {
            Failure::Request(error) => match response(error) {
                Some((status, body)) => classify_response(status, body),
                None => (ErrorKind::Retriable, network_cause(error)),
            },
            Failure::TimedOut => (
                ErrorKind::Retriable,
                "no response within s3.api.call.timeout".into(),
            ),
            Failure::Silent(time) => (
                ErrorKind::Retriable,
                format!("the store has not responded for {time:?}"),
            ),
            Failure::WrongLength => (
                ErrorKind::Retriable,
                "the response has the wrong length".into(),
            ),
            Failure::Unconfirmed(why) => (
                ErrorKind::Retriable,
                format!("the request was acknowledged, but {why}"),
            ),
            Failure::Caller(error) => (error.kind(), error.to_string()),
        }
    }
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error as &dyn std::error::Error), |&error| {
        error.source()
    })
}

/// Why there was no response. The outer errors add only the URL, the number of retries, and why a certificate is rejected.
fn network_cause(error: &object_store::Error) -> String {
    let mut messages: Vec<String> = causes(error).map(ToString::to_string).collect();
    let rejection = messages.iter().find_map(|message| {
        let (_, rest) = message.split_once("certificate verify failed")?;
        rest.rsplit_once(" (")?.1.strip_suffix(')')
    });
    match rejection {
        Some(why) => format!(
            "the store's certificate is not trusted: {why} (SSL_CERT_FILE can name a private CA)"
        ),
        None => messages.pop().unwrap_or_default(),
    }
}

/// The status and the body of the last response, if there was one.
fn response(error: &object_store::Error) -> Option<(u16, &str)> {
    let request = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>())?;
    Some((
        request.status()?.as_u16(),
        request.body().unwrap_or_default(),
    ))
}

fn classify_response(status: u16, body: &str) -> (ErrorKind, String) {
    let element = |name: &str| {
        let (text, _) = body.split_once(&format!("<{name}>"))?.1.split_once('<')?;
        Some(text.chars().take(QUOTE_MAX).collect::<String>())
    };
    let code = element("Code").unwrap_or_default();
    let kind = match (status, code.as_str()) {
        (_, "NoSuchBucket" | "InvalidBucketName") => ErrorKind::MissingBucket,
        (_, "NoSuchKey") => ErrorKind::MissingObject,
        (_, "InvalidObjectState") => ErrorKind::Unsupported,
        (
            _,
            "ExpiredToken"
            | "InvalidToken"
            | "TokenRefreshRequired"
            | "AuthorizationHeaderMalformed",
        )
        | (401 | 403, _) => ErrorKind::Denied,
        // Any other rejection says nothing about the object. It may come from a proxy, a key service that throttles or
        // the issuer of the credentials.
        _ => ErrorKind::Retriable,
    };
    let advice = match kind {
        ErrorKind::Denied => "access denied: ",
        ErrorKind::MissingBucket => "the bucket does not exist: ",
        ErrorKind::MissingObject => "the object does not exist: ",
        _ if (300..400).contains(&status) => {
            "check s3.endpoint.url and s3.region if this lasts, since redirects are not followed: "
        }
        _ => "",
    };
    let message = element("Message")
        .map(|message| format!(" ({message})"))
        .unwrap_or_default();
    (
        kind,
        format!("{advice}HTTP {status} {code}{message}")
            .trim_end()
            .to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_classified_by_code_and_then_by_status() {
        for (status, code, kind) in [
            (404, "NoSuchBucket", ErrorKind::MissingBucket),
            (404, "NoSuchKey", ErrorKind::MissingObject),
            (404, "NoSuchUpload", ErrorKind::Retriable),
            (404, "", ErrorKind::Retriable),
            (403, "InvalidAccessKeyId", ErrorKind::Denied),
            (400, "ExpiredToken", ErrorKind::Denied),
            (403, "InvalidObjectState", ErrorKind::Unsupported),
            (400, "RequestTimeout", ErrorKind::Retriable),
            (400, "KMS.ThrottlingException", ErrorKind::Retriable),
            (400, "InvalidIdentityToken", ErrorKind::Retriable),
            (407, "", ErrorKind::Retriable),
            (503, "SlowDown", ErrorKind::Retriable),
            (200, "InternalError", ErrorKind::Retriable),
        ] {
            let body = format!("<Error><Code>{code}</Code></Error>");
            assert_eq!(classify_response(status, &body).0, kind, "{status} {code}");
        }
    }

    #[test]
    fn only_the_code_and_the_message_are_quoted() {
        let body = "<Error><Code>SignatureDoesNotMatch</Code><Message>Check your key.</Message>\
                    <AWSAccessKeyId>id</AWSAccessKeyId><CanonicalRequest>x-amz-security-token:t</CanonicalRequest></Error>";
        let expected = "access denied: HTTP 403 SignatureDoesNotMatch (Check your key.)";
        assert_eq!(classify_response(403, body).1, expected);
    }
}
