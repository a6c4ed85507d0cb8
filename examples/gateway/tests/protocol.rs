//! The rules of RFC 9110 and RFC 9112 for intermediaries.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::fixture::{Running, answering};
use crate::raw::{OK, Scripted, exchange};

const GET: &str = "GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
const EXPECTING: &str = "PUT / HTTP/1.1\r\nhost: a\r\nexpect: 100-Continue\r\ncontent-length: 2\r\n\r\n";
const CONTINUE: &str = "HTTP/1.1 100 Continue\r\n\r\n";
const HINTS: &str = "HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n";

#[tokio::test]
async fn only_a_trusted_proxy_names_the_scheme_and_host() {
    for (top, scheme, host) in [("trusted_proxies = ['127.0.0.1']", "https", "b"), ("", "http", "a")] {
        let script = Scripted::start(top, "").await;
        let fields = "x-forwarded-proto: ftp, https\r\nx-forwarded-host: b";
        let _client = script.client(&format!("GET / HTTP/1.1\r\nhost: a\r\n{fields}\r\n\r\n")).await;
        let (_, head) = script.backend().await;
        assert!(head.contains(&format!("x-forwarded-proto: {scheme}\r\n")), "{head}");
        assert!(head.contains(&format!("x-forwarded-host: {host}\r\n")), "{head}");
    }
}

#[tokio::test]
async fn the_gateway_answers_what_it_must_not_forward() {
    let backend = answering(202, "").await;
    let gateway = Running::before(&[backend.address()], "", "").await;
    let status = async |start: &str, fields: &str| {
        let request = format!("{start} HTTP/1.1\r\n{fields}connection: close\r\n\r\n");
        gateway.send_raw(&request).await[9..12].parse::<u16>().unwrap()
    };
    for (hosts, expected) in [
        (&["a:b", "a:1:2", "a:+1", "a:65536", ":80", "[a]", "[::1]x", "a[::1]", "a/b", ""][..], 400),
        (&["a:", "a:080", "a_b.test.", "[::1]", "[::1]:80", "192.0.2.1:80"], 202),
    ] {
        for host in hosts {
            for start in ["GET /", "GET http://a/"] {
                assert_eq!(status(start, &format!("host: {host}\r\n")).await, expected, "{start} {host}");
            }
        }
    }
    assert_eq!(status("GET http://a/", "").await, 400);
    let via = format!("via: {}\r\n", ["1.1 quorate"; 10].join(", "));
    for (start, fields, expected) in [
        ("GET http://a:b/", "", 400),
        ("GET ftp://a/", "", 400),
        ("GET *", "", 400),
        ("GET a:80", "", 400),
        ("CONNECT a:80", "", 501),
        ("CONNECT /", "", 501),
        ("OPTIONS *", "", 200),
        ("OPTIONS /", "max-forwards: 0\r\n", 200),
        ("TRACE /", "max-forwards: 0\r\n", 501),
        ("TRACE /", "max-forwards: -1\r\n", 400),
        ("GET /", "max-forwards: 0\r\n", 202),
        ("GET /", &via, 508),
        ("GET /", "x : 1\r\n", 400),
        ("GET /", "x: 1\r\n 2\r\n", 400),
        ("PUT /", "content-length: 1\r\ncontent-length: 2\r\n", 400),
        ("PUT /", "transfer-encoding: chunked, chunked\r\n", 501),
    ] {
        assert_eq!(status(start, &format!("host: a\r\n{fields}")).await, expected, "{start} {fields}");
    }
}

#[tokio::test]
async fn request_heads_are_updated() {
    for (start, fields, expected) in [
        ("OPTIONS / HTTP/1.1", "max-forwards: 3\r\n", "max-forwards: 2\r\n"),
        ("TRACE / HTTP/1.1", "max-forwards: 99999999999999999999999\r\n", "max-forwards: 4294967294\r\n"),
        ("GET http://b?q HTTP/1.1", "", "GET /?q HTTP/1.1\r\n"),
        ("GET / HTTP/1.0", "", "via: 1.0 quorate\r\n"),
        ("GET / HTTP/1.1", "expect: other\r\n", "expect: other\r\n"),
    ] {
        let (head, _) =
            exchange(&format!("{start}\r\nhost: a\r\nconnection: close\r\n{fields}\r\n"), OK).await;
        assert!(head.contains(expected), "{head}");
    }
}

#[tokio::test]
async fn response_heads_are_repaired_or_rejected() {
    for (fields, expected) in [
        ("x : 1\r\ncontent-length: 2", "\r\nx: 1\r\n"),
        ("content-length: 2, 2", "\r\ncontent-length: 2\r\n"),
        ("content-length: 2", "\r\ndate: "),
        ("content-length: 2, 3", " 502 "),
        ("x: 1\r\n 2\r\ncontent-length: 2", " 502 "),
    ] {
        let (_, response) = exchange(GET, &format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\nok")).await;
        assert!(response.contains(expected), "{response}");
    }
    let invalid = "HTTP/1.1 200 OK\r\ncontent-length: x\r\n\r\n";
    let (_, response) = exchange(&GET.replace("GET", "HEAD"), invalid).await;
    assert!(response.contains(" 200 ") && !response.contains("content-length"), "{response}");
}

#[tokio::test]
async fn interim_responses_are_forwarded_at_once_and_in_order() {
    let script = Scripted::start("", "").await;
    let mut client = script.client("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    let (mut backend, _) = script.backend().await;
    backend.write("HTTP/1.1 103 Early Hints\r\nconnection: x\r\nx: 1\r\nlink: </a>\r\n\r\n").await;
    assert_eq!(client.head().await, HINTS);
    backend.write(OK).await;
    client.read_to("\r\n\r\nok").await;

    client.write(GET).await;
    backend.head().await;
    backend.write(&format!("{CONTINUE}{HINTS}{OK}")).await;
    assert!(client.rest().await.unwrap().starts_with(&format!("{CONTINUE}{HINTS}HTTP/1.1 200 OK\r\n")));
}

#[tokio::test]
async fn an_old_client_gets_no_interim_response_chunks_or_trailers() {
    let request =
        "PUT / HTTP/1.0\r\nconnection: keep-alive\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\nhi";
    let (head, response) = exchange(request, &format!("{HINTS}{CHUNKED}0\r\nx: 1\r\n\r\n")).await;
    assert!(!head.contains("expect"), "{head}");
    assert!(response.starts_with("HTTP/1.0 200") && response.ends_with("\r\n\r\nok"), "{response}");
    assert!(!response.contains("keep-alive"), "{response}");
}

#[tokio::test]
async fn an_old_client_can_tell_that_a_response_was_cut_short() {
    let script = Scripted::start("", "").await;
    let mut client = script.client("GET / HTTP/1.0\r\n\r\n").await;
    let (mut backend, _) = script.backend().await;
    backend.write(CHUNKED).await;
    client.read_to("\r\n\r\nok").await;
    drop(backend);
    assert!(client.rest().await.is_err());
}

#[tokio::test]
async fn a_backend_can_refuse_a_body_before_it_is_sent() {
    let (head, response) = exchange(EXPECTING, "HTTP/1.1 413 Too Large\r\ncontent-length: 2\r\n\r\nno").await;
    assert!(head.contains("expect: 100-") && head.contains("content-length: 2"), "{head}");
    assert!(response.starts_with("HTTP/1.1 413") && response.ends_with("no"), "{response}");
    assert!(response.contains("connection: close"), "{response}");
}

#[tokio::test]
async fn an_expected_body_is_sent_on_request_and_can_be_retried() {
    let script = Scripted::start("", "").await;
    let mut client = script.client(EXPECTING).await;
    drop(script.backend().await);
    let (mut backend, _) = script.backend().await;
    backend.write(CONTINUE).await;
    assert_eq!(client.head().await, CONTINUE);
    client.write("hi").await;
    assert_eq!(backend.read_to("hi").await, "hi");
    drop(backend);
    let (mut backend, _) = script.backend().await;
    assert_eq!(backend.read_to("hi").await, "hi");
    backend.write(&format!("{CONTINUE}{OK}")).await;
    assert!(client.head().await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_backend_that_sends_no_100_still_gets_the_body() {
    for early in ["", CHUNKED] {
        let script = Scripted::start("", "timeout = '300ms'").await;
        let mut client = script.client(EXPECTING).await;
        let (mut backend, _) = script.backend().await;
        backend.write(early).await;
        client.head().await;
        client.write("hi").await;
        assert_eq!(backend.read_to("hi").await, "hi");
    }
}

#[tokio::test]
async fn undeclared_trailers_are_forwarded_without_the_forbidden_ones() {
    let script = Scripted::start("", "").await;
    let head = "transfer-encoding: chunked\r\nconnection: x-hop\r\n\r\n2\r\nhi\r\n";
    let trailers = "0\r\nx-hop: 1\r\nx-sum: 7\r\ncontent-length: 9\r\nx-forwarded-for: 192.0.2.1\r\n\r\n";
    let mut client = script.client("").await;
    for _ in 0..2 {
        client.write(&format!("POST / HTTP/1.1\r\nhost: a\r\n{head}{trailers}")).await;
        let (mut backend, _) = script.backend().await;
        assert_eq!(backend.head().await, "2\r\nhi\r\n0\r\nx-sum: 7\r\n\r\n");
        backend.write(&format!("HTTP/1.1 200 OK\r\n{head}{trailers}")).await;
        client.head().await;
        assert_eq!(client.head().await, "2\r\nhi\r\n0\r\nx-sum: 7\r\n\r\n");
    }
}

#[tokio::test]
async fn a_client_that_half_closes_gets_its_responses() {
    let script = Scripted::start("", "").await;
    let mut client = script.client(&"GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(2)).await;
    client.0.shutdown().await.unwrap();
    let (mut backend, _) = script.backend().await;
    backend.write(OK).await;
    backend.head().await;
    // The gateway has time to check whether the client has gone.
    assert!(timeout(Duration::from_millis(250), backend.0.read_u8()).await.is_err());
    backend.write(&format!("{HINTS}{OK}")).await;
    let text = client.rest().await.unwrap();
    assert!(text.starts_with("HTTP/1.1 200") && text.ends_with("\r\n\r\nok"), "{text}");
    assert!(text.contains(&format!("ok{HINTS}HTTP/1.1 200")), "{text}");
}

#[tokio::test]
async fn a_refused_client_can_finish_its_upload_and_read_the_answer() {
    let gateway = Running::before(&[], "", "").await;
    let body = "x".repeat(16 << 20);
    let request = format!("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    assert!(gateway.send_raw(&request).await.starts_with("HTTP/1.1 503"));
}

#[tokio::test]
async fn the_timeout_ends_at_the_response_head() {
    let script = Scripted::start("", "timeout = '300ms'").await;
    let mut client = script.client(GET).await;
    let (mut backend, _) = script.backend().await;
    backend.write(&OK[..OK.len() - 1]).await;
    assert!(timeout(Duration::from_millis(500), backend.0.read_u8()).await.is_err(), "the gateway gave up");
    backend.write("k").await;
    assert!(client.rest().await.unwrap().ends_with("\r\n\r\nok"));
}
