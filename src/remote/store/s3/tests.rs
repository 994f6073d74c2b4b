//! Failures that a real server does not produce on demand, from a script of responses.

mod roles;

use super::credentials::AccessKey;
use super::*;
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

/// A store with parts of four bytes.
fn store_at(listener: &TcpListener) -> S3Store {
    let key = AccessKey::new([Some("THE-ID".into()), Some("THE-SECRET".into()), None]);
    S3Store::new(S3Config {
        bucket: "bucket".into(),
        region: "us-east-1".into(),
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        path_style: true,
        credentials: CredentialSource::Static(key.unwrap()),
        part_size: 4,
        storage_class: None,
        check_certificate: true,
        check_checksum: false,
        call_timeout: None,
        attempt_timeout: None,
    })
}

/// A store whose server sends these responses, and the heads of its requests.
fn scripted(responses: Vec<String>) -> (S3Store, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let store = store_at(&listener);
    (store, serve(listener, responses, |socket| socket))
}

/// Sends each response on a connection of its own, which `open` may wrap. Returns the heads of the requests.
fn serve<S: Read + Write>(
    listener: TcpListener,
    responses: Vec<String>,
    open: impl Fn(TcpStream) -> S + Send + 'static,
) -> Receiver<String> {
    let (sender, requests) = channel();
    std::thread::spawn(move || {
        for response in responses {
            let mut socket = BufReader::new(open(listener.accept().unwrap().0));
            let mut head = String::new();
            while socket.read_line(&mut head).unwrap() > "\r\n".len() {}
            let length: usize = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "))
                .map_or(0, |length| length.parse().unwrap());
            socket.read_exact(&mut vec![0; length]).unwrap();
            sender.send(head).unwrap();
            socket.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    requests
}

fn response(status: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status} Status\r\nConnection: close\r\nETag: \"e\"\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
    )
}

fn failure(status: u16, code: &str) -> String {
    response(status, "", &format!("<Error><Code>{code}</Code></Error>"))
}

const MD5_OF_0: &str = "cfcd208495d565ef66e7dff9f98764da";
const MD5_OF_0123: &str = "eb62f6b9306db575c2d596b1279627a4";
const MD5_OF_4: &str = "a87ff679a2f3e71d9181a67b7542122c";
const CREATED: &str =
    "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>";
const PAGE: &str = "<html><body>Back soon</body></html>";

/// The response to an upload.
fn stored(e_tag: &str) -> String {
    response(200, "", "").replace("\"e\"", &format!("\"{e_tag}\""))
}

fn completed(e_tag: &str) -> String {
    let root = "CompleteMultipartUploadResult";
    response(
        200,
        "",
        &format!("<{root}><ETag>\"{e_tag}\"</ETag></{root}>"),
    )
}

/// The response for the bytes of an object from `start` on.
fn tail(object: &str, start: usize, headers: &str) -> String {
    let (last, size) = (object.len() - 1, object.len());
    let headers = format!("Content-Range: bytes {start}-{last}/{size}\r\n{headers}");
    response(206, &headers, &object[start..])
}

/// Uploads an object, and checks that this takes all responses.
fn upload(object: &str, responses: Vec<String>) -> (Result<()>, Vec<String>) {
    let count = responses.len();
    let (store, requests) = scripted(responses);
    let result = store.put("key", object.len() as u64, &mut object.as_bytes());
    let requests: Vec<String> = requests.try_iter().collect();
    assert_eq!(requests.len(), count, "{result:?}");
    (result, requests)
}

#[track_caller]
fn assert_retriable<T: fmt::Debug>(result: Result<T>, cause: &str) {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    assert!(error.to_string().ends_with(cause), "{error}");
}

/// The response for the bytes of `0123456789` from `start` on, whose connection breaks at `end`.
fn digits(start: usize, end: usize) -> String {
    let range = format!("Content-Range: bytes {start}-9/10\r\n");
    let whole = response(206, &range, &"0123456789"[start..]);
    whole[..whole.len() - (10 - end)].to_owned()
}

/// Uses up a request's retries with a byte for each attempt, and continues with `rest`.
fn download_after_four_breaks(rest: Vec<String>) -> Result<Vec<u8>> {
    let breaks = (1..5).map(|start| digits(start, start + 1));
    let (store, _requests) = scripted(breaks.chain(rest).collect());
    let mut bytes = Vec::new();
    let size = store.get("key", Some(1..10), &mut bytes)?;
    assert_eq!(size, bytes.len() as u64);
    Ok(bytes)
}

#[test]
fn download_resumes_while_it_makes_progress() {
    let bytes = download_after_four_breaks(vec![digits(5, 10)]).unwrap();
    assert_eq!(bytes, b"123456789");
}

#[test]
fn download_ends_after_a_request_without_progress() {
    let mut rest = vec![digits(5, 5); 1 + RETRIES];
    rest.push(digits(5, 10));
    let error = download_after_four_breaks(rest).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable);
}

#[test]
fn download_does_not_resume_in_a_replaced_object() {
    let replaced = digits(5, 10).replace("\"e\"", "\"other\"");
    let error = download_after_four_breaks(vec![replaced]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable);
}

#[test]
fn download_is_retried_and_resumes_after_a_broken_connection() {
    let whole = response(206, "Content-Range: bytes 2-7/10\r\n", "234567");
    let (store, requests) = scripted(vec![
        failure(503, "SlowDown"),
        whole.strip_suffix("4567").unwrap().to_owned(),
        response(206, "Content-Range: bytes 4-7/10\r\n", "4567"),
    ]);
    let mut bytes = Vec::new();
    assert_eq!(store.get("key", Some(2..8), &mut bytes), Ok(6));
    assert_eq!(bytes, b"234567");
    let last = requests.try_iter().last().unwrap();
    assert!(last.contains("range: bytes=4-7"), "{last}");
}

#[test]
fn only_an_object_may_exceed_the_size_limit() {
    let body = "x".repeat(limit::BODY_BYTES_MAX + 1);
    let responses = [200, 403, 200].map(|status| response(status, "", &body));
    let (store, _requests) = scripted(responses.into());
    let mut sink = std::io::sink();
    let listing = store.list("prefix", None).map(drop);
    let rejection = store.get("key", None, &mut sink).map(drop);
    for result in [listing, rejection] {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Retriable);
        assert!(
            error
                .to_string()
                .ends_with("the response is larger than 16 MiB"),
            "{error}"
        );
    }
    assert_eq!(store.get("key", None, &mut sink), Ok(body.len() as u64));
}

#[test]
fn rejected_download_is_not_damage() {
    let (store, _requests) = scripted(vec![failure(400, "KMS.ThrottlingException")]);
    let error = store.get("key", None, &mut Vec::new()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable);
    assert_eq!(
        error.to_string(),
        "cannot read s3://bucket/key: HTTP 400 KMS.ThrottlingException"
    );
}

#[test]
fn upload_whose_completion_fails_with_status_200_is_aborted() {
    let (store, requests) = scripted(vec![
        response(200, "", CREATED),
        response(200, "", ""),
        response(200, "", ""),
        failure(200, "InvalidPart"),
        response(204, "", ""),
    ]);
    let error = store.put("key", 5, &mut &b"01234"[..]).unwrap_err();
    assert!(
        error.to_string().ends_with("HTTP 200 InvalidPart"),
        "{error}"
    );
    let last = requests.try_iter().last().unwrap();
    assert!(last.starts_with("DELETE /bucket/key?uploadId=u "), "{last}");
}

#[test]
fn upload_to_a_silent_store_fails_after_one_probe() {
    // As for a stopped process, the kernel accepts the connections.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut store = store_at(&listener);
    (store.probe_interval, store.probe_timeout) = (Duration::ZERO, Duration::from_millis(60));
    let error = store.put("key", 1, &mut &b"0"[..]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable);
    assert!(
        error.to_string().ends_with("has not responded for 60ms"),
        "{error}"
    );
}

#[test]
fn slow_upload_continues_while_the_store_answers_probes() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut store = store_at(&listener);
    store.probe_interval = Duration::from_millis(10);
    let server = std::thread::spawn(move || {
        // The first probe may overtake the upload.
        let (mut upload, mut probes) = (None, 0);
        while upload.is_none() || probes < 5 {
            let mut socket = BufReader::new(listener.accept().unwrap().0);
            let mut head = String::new();
            while socket.read_line(&mut head).unwrap() > "\r\n".len() {}
            if head.starts_with("PUT /bucket/key ") {
                socket.read_exact(&mut [0]).unwrap();
                upload = Some(socket);
            } else {
                assert!(head.starts_with("HEAD /bucket/key.probe "), "{head}");
                let refusal = response(404, "", "");
                socket.get_mut().write_all(refusal.as_bytes()).unwrap();
                probes += 1;
            }
        }
        let mut upload = upload.unwrap();
        upload
            .get_mut()
            .write_all(stored(MD5_OF_0).as_bytes())
            .unwrap();
    });
    assert_eq!(store.put("key", 1, &mut &b"0"[..]), Ok(()));
    server.join().unwrap();
}

#[test]
fn upload_sends_signed_checksums_and_is_confirmed_by_its_e_tag() {
    let (whole, mut requests) = upload("0", vec![stored(MD5_OF_0)]);
    let (in_parts, part_requests) = upload(
        "01234",
        vec![
            response(200, "", CREATED),
            stored(MD5_OF_0123),
            stored(MD5_OF_4),
            completed("5b4b9c1f881365267ec1ccf2e7be8380-2"),
        ],
    );
    assert_eq!((whole, in_parts), (Ok(()), Ok(())));
    requests.extend_from_slice(&part_requests[1..3]);
    let digests = [
        "z80ghJXVZe9m59/5+Ydk2g==",
        "62L2uTBttXXC1ZaxJ5YnpA==",
        "qH/2eaLz5x2RgaZ7dUISLA==",
    ];
    for (request, digest) in requests.iter().zip(digests) {
        assert!(
            request.contains(&format!("content-md5: {digest}")),
            "{request}"
        );
        assert!(request.contains("SignedHeaders=content-md5;"), "{request}");
    }
}

#[test]
fn upload_with_an_opaque_e_tag_is_read_back() {
    let whole = |held| {
        upload(
            "0123",
            vec![stored("e"), tail(held, 3, ""), tail(held, 0, "")],
        )
        .0
    };
    let in_parts = |held| {
        let responses = vec![
            response(200, "", CREATED),
            stored("other"),
            stored(MD5_OF_4),
            completed("e"),
            tail(held, 4, ""),
            tail(held, 0, ""),
        ];
        upload("01234", responses).0
    };
    assert_eq!((whole("0123"), in_parts("01234")), (Ok(()), Ok(())));
    for damaged in [whole("0x23"), in_parts("0x234"), in_parts("0123x")] {
        assert_retriable(damaged, "the object has another checksum");
    }
}

#[test]
fn upload_whose_parts_the_store_has_verified_is_only_looked_up() {
    let kms = "x-amz-server-side-encryption: aws:kms\r\n";
    assert_eq!(
        upload("0123", vec![stored("e"), tail("0123", 3, kms)]).0,
        Ok(())
    );
    let responses = vec![
        response(200, "", CREATED),
        stored(MD5_OF_0123),
        stored(MD5_OF_4),
        completed("e"),
        tail("01234", 4, ""),
    ];
    assert_eq!(upload("01234", responses).0, Ok(()));

    let older = vec![stored("new"), tail("abcd", 3, kms), tail("abcd", 0, kms)];
    assert_retriable(upload("0123", older).0, "the object has another checksum");
}

#[test]
fn redirects_are_not_followed() {
    for status in [302, 303, 307] {
        let (store, _requests) = scripted(vec![response(status, "Location: /page\r\n", ""); 4]);
        for result in [
            store.put("key", 1, &mut &b"0"[..]),
            store.get("key", Some(0..1), &mut Vec::new()).map(drop),
            store.delete("key"),
            store.list("", None).map(drop),
        ] {
            assert_retriable(
                result,
                &format!(
                    "s3.region if this lasts, since redirects are not followed: HTTP {status}"
                ),
            );
        }
    }
}

#[test]
fn page_of_a_gateway_is_no_upload_object_or_listing() {
    let html = "Content-Type: text/html\r\n";
    let page = response(200, html, PAGE);
    let responses = vec![page.clone(), failure(404, "NoSuchKey")];
    assert_retriable(upload("0", responses).0, "but the object does not exist");

    let (store, _requests) = scripted(vec![tail(PAGE, 0, html), response(416, html, PAGE), page]);
    for range in [0..100, 100..200] {
        let read = store.get("key", Some(range), &mut Vec::new());
        assert_retriable(read, "is a web page, not an object");
    }
    assert_retriable(store.list("", None), "the response is not a listing");
}

#[test]
fn deletion_with_status_200_counts_only_if_the_object_is_gone() {
    let ok = || response(200, "", "");
    let (store, _requests) = scripted(vec![
        ok(),
        tail("0", 0, ""),
        ok(),
        failure(404, "NoSuchKey"),
        response(204, "", ""),
    ]);
    assert_retriable(store.delete("key"), "the object still exists");
    assert_eq!((store.delete("key"), store.delete("key")), (Ok(()), Ok(())));
}

#[test]
fn listing_skips_foreign_keys_and_is_never_silently_incomplete() {
    let keys = [
        "a//b",
        "/a.log",
        "a&amp;&#39;.log",
        "a.log/",
        "a.log ",
        "a/../b",
        "a&#x1;",
        "a&#0;",
        "a\tb",
        "z",
        "z/.",
    ];
    let objects = keys.map(|key| {
        let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
        format!("<Contents><Key>{key}</Key><Size>1</Size>{time}</Contents>")
    });
    let page = |token: &str| {
        let (objects, root) = (objects.concat(), "ListBucketResult");
        response(
            200,
            "",
            &format!("<{root}><IsTruncated>true</IsTruncated>{objects}{token}</{root}>"),
        )
    };
    let token = "<NextContinuationToken>t</NextContinuationToken>";
    let (store, _requests) = scripted(vec![page(token), page("")]);
    let listed = store.list("", None).unwrap();
    let keys: Vec<&str> = listed.objects.iter().map(|it| it.key.as_str()).collect();
    assert_eq!(
        (keys, listed.next.as_deref()),
        (vec!["a&'.log", "z"], Some("t"))
    );
    assert_retriable(store.list("", None), "has no continuation token");
}
