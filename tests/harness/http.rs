//! Sends HTTP requests to an `AdminServer`.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use crate::{Connection, wait};

/// An address from which a caller seems to be on another host. Istio forwards from it.
pub const OTHER_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);

/// Sends a request such as `GET /metrics`. Returns the status and the body of the response.
///
/// # Panics
/// If there is no response.
#[track_caller]
pub fn call(server: SocketAddr, request: &str, headers: &[&str], body: &str) -> (u16, String) {
    call_over(TcpStream::connect(server), server, request, headers, body)
}

/// Sends a request without a body from this loopback address. Returns the status.
///
/// # Panics
/// If there is no response.
#[track_caller]
pub fn status_from(source: Ipv4Addr, server: SocketAddr, request: &str, headers: &[&str]) -> u16 {
    let stream = Connection::dial_from(source, server).map(Connection::into_stream);
    call_over(stream, server, request, headers, "").0
}

#[track_caller]
fn call_over(
    stream: io::Result<TcpStream>,
    server: SocketAddr,
    request: &str,
    headers: &[&str],
    body: &str,
) -> (u16, String) {
    // With HTTP/1.0, the body of the response is not chunked, and ends with the connection.
    let mut head = vec![format!("{request} HTTP/1.0"), format!("Content-Length: {}", body.len())];
    if !headers.iter().any(|header| header.starts_with("Host:")) {
        head.push(format!("Host: {server}"));
    }
    head.extend(headers.iter().map(ToString::to_string));

    let text = format!("{}\r\n\r\n{body}", head.join("\r\n"));
    let response = stream.and_then(|stream| exchange(stream, &text));
    let parse = |response: &String| {
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    };
    response.as_ref().ok().and_then(parse).unwrap_or_else(|| panic!("{request} at {server}: {response:?}"))
}

fn exchange(mut stream: TcpStream, request: &str) -> io::Result<String> {
    stream.set_read_timeout(Some(wait::TIMEOUT))?;
    stream.write_all(request.as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
