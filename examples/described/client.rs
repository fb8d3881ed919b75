//! A client program for kingslayer's coordinator, with Rust's standard library only: `client IP:PORT`.
//!
//! It reads one request from each line of stdin, and prints one answer; see docs/reference/client-programs.md.
//! Yours would call your own client library where this one has `Node::send`.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

/// The members of a JSON object, each as its JSON text. Values are passed on unchanged, so none is parsed.
struct Object(HashMap<String, String>);

impl Object {
    fn parse(json: &str) -> Object {
        let (mut members, mut name, mut start) = (HashMap::new(), "", 0);
        let (mut depth, mut in_string, mut escaped) = (0, false, false);
        for (at, sign) in json.char_indices() {
            match sign {
                _ if escaped => escaped = false,
                '\\' => escaped = true,
                '"' => in_string = !in_string,
                _ if in_string => {}
                '{' if depth == 0 => (depth, start) = (1, at + 1),
                ':' if depth == 1 => (name, start) = (json[start..at].trim().trim_matches('"'), at + 1),
                ',' | '}' if depth == 1 => {
                    members.insert(name.to_string(), json[start..at].trim().to_string());
                    start = at + 1;
                }
                '{' | '[' => depth += 1,
                '}' | ']' => depth -= 1,
                _ => {}
            }
        }
        Object(members)
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("null", String::as_str)
    }
}

/// The body of a reply that says "it happened", or else the answer for kingslayer.
type Outcome<T> = Result<T, String>;

/// A connection to one node. It sends each request once, and never to another node.
struct Node {
    address: String,
    stream: Option<BufReader<TcpStream>>,
}

impl Node {
    fn connect(&mut self) -> Outcome<BufReader<TcpStream>> {
        match self.stream.take() {
            Some(stream) => Ok(stream),
            None => TcpStream::connect(&self.address).map(BufReader::new).map_err(|error| failed("fail", error)),
        }
    }

    fn send(&mut self, method: &str, path: &str, body: &str) -> Outcome<Object> {
        let mut stream = self.connect()?; // if this fails, nothing was sent
        let (status, reply) = exchange(&mut stream, method, path, body).map_err(|error| failed("info", error))?;
        self.stream = Some(stream);
        let reply = Object::parse(&reply);
        let kind = match status {
            200 => return Ok(reply),
            404 | 409 => "no",
            503 => "fail",
            _ => "info",
        };
        let observed = reply.0.get("value").map_or(String::new(), |value| format!(r#", "observed": {value}"#));
        Err(format!(r#"{{"type": "{kind}", "error": {}{observed}}}"#, reply.get("error")))
    }
}

fn exchange(stream: &mut BufReader<TcpStream>, method: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
    let head = format!("Authorization: Bearer test\r\nContent-Length: {}", body.len());
    stream.get_mut().write_all(format!("{method} {path} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())?;
    let (mut status, mut size) = (0, 0);
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match line.to_lowercase().split_whitespace().collect::<Vec<_>>()[..] {
            [] => break,
            ["http/1.1", code, ..] => status = code.parse().unwrap_or(0),
            ["content-length:", bytes] => size = bytes.parse().unwrap_or(0),
            _ => {}
        }
    }
    let mut reply = vec![0; size];
    stream.read_exact(&mut reply)?;
    Ok((status, String::from_utf8_lossy(&reply).into_owned()))
}

fn failed(kind: &str, error: io::Error) -> String {
    format!(r#"{{"type": "{kind}", "error": "{}"}}"#, error.kind())
}

/// Do one request, and return its value as JSON.
fn perform(node: &mut Node, request: &Object) -> Outcome<String> {
    let (facet, f) = (request.get("facet").trim_matches('"'), request.get("f").trim_matches('"'));
    let name = request.get(if facet == "election" { "election" } else { "key" }).trim_matches('"');
    let escape = |byte: u8| if byte.is_ascii_alphanumeric() { (byte as char).into() } else { format!("%{byte:02X}") };
    let key = format!("/keys/{facet}/{}", name.bytes().map(escape).collect::<String>());
    let lease = |of: &str, id: &str| format!("/leases/{}", Object::parse(request.get(of)).get(id));
    let (ttl_s, wait_s) = (request.get("ttl_s"), u8::from(f != "try_acquire"));
    let take = || format!(r#"{{"value": {}, "ttl_s": {ttl_s}, "wait_s": {wait_s}}}"#, request.get("candidate"));
    match f {
        "open" => node.stream = Some(node.connect()?),
        "read" => return Ok(node.send("GET", &key, "")?.get("value").to_string()),
        "write" => drop(node.send("PUT", &key, &format!(r#"{{"value": {}}}"#, request.get("value")))?),
        "cas" => {
            let body = format!(r#"{{"value": {}, "if": {}}}"#, request.get("new"), request.get("old"));
            node.send("PUT", &key, &body)?;
        }
        "acquire" | "try_acquire" => {
            let got = node.send("POST", &key, &take())?;
            return Ok(format!(r#"{{"id": {}, "token": {}}}"#, got.get("lease"), got.get("revision")));
        }
        "extend" => drop(node.send("PUT", &lease("grant", "id"), &format!(r#"{{"ttl_s": {ttl_s}}}"#))?),
        "release" => drop(node.send("DELETE", &lease("grant", "id"), "")?),
        "is_held" => drop(node.send("GET", &lease("grant", "id"), "")?),
        "campaign" => return Ok(format!(r#"{{"term": {}}}"#, node.send("POST", &key, &take())?.get("revision"))),
        "renew" => drop(node.send("PUT", &lease("leadership", "term"), "")?), // the term is also the id of the lease
        "resign" => drop(node.send("DELETE", &lease("leadership", "term"), "")?),
        "leader" => {
            let got = node.send("GET", &key, "")?;
            return Ok(format!(r#"{{"id": {}, "term": {}}}"#, got.get("value"), got.get("revision")));
        }
        "status" => {
            let got = node.send("GET", "/status", "")?;
            let (role, term, leader) = (got.get("role"), got.get("term"), got.get("leader_address"));
            return Ok(format!(r#"{{"role": {role}, "term": {term}, "leader": {leader}}}"#));
        }
        _ => return Err(r#"{"type": "unsupported"}"#.to_string()),
    }
    Ok("null".to_string())
}

fn main() -> io::Result<()> {
    let mut node = Node { address: std::env::args().nth(1).expect("usage: client IP:PORT"), stream: None };
    for line in io::stdin().lines() {
        match perform(&mut node, &Object::parse(&line?)) {
            Ok(value) => println!(r#"{{"type": "ok", "value": {value}}}"#),
            Err(answer) => println!("{answer}"),
        }
    }
    Ok(())
}
