//! Sends HTTP requests to an `AdminServer`.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use crate::wait;

/// Sends a request such as `GET /metrics`. Returns the status and the body of the response.
///
/// # Panics
/// If there is no response.
#[track_caller]
pub fn call(server: SocketAddr, request: &str, headers: &[&str], body: &str) -> (u16, String) {
    // With HTTP/1.0, the body of the response is not chunked, and ends with the connection.
    let mut head = vec![format!("{request} HTTP/1.0"), format!("Content-Length: {}", body.len())];
    if !headers.iter().any(|header| header.starts_with("Host:")) {
        head.push(format!("Host: {server}"));
    }
    head.extend(headers.iter().map(ToString::to_string));

    let response = exchange(server, &format!("{}\r\n\r\n{body}", head.join("\r\n")));
    let parse = |response: &String| {
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    };
    response.as_ref().ok().and_then(parse).unwrap_or_else(|| panic!("{request} at {server}: {response:?}"))
}

fn exchange(server: SocketAddr, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(wait::TIMEOUT))?;
    stream.write_all(request.as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
