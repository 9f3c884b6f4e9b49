//! An API server that lists, watches and creates objects, forgets versions, rejects requests and can be stopped.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// An object's kind and the name of its resource.
const KINDS: [(&str, &str); 15] = [
    ("Endpoints", "endpoints"),
    ("EndpointSlice", "endpointslices"),
    ("Ingress", "ingresses"),
    ("Job", "jobs"),
    ("Namespace", "namespaces"),
    ("Node", "nodes"),
    ("Pod", "pods"),
    ("PodMonitor", "podmonitors"),
    ("Probe", "probes"),
    ("PrometheusRule", "prometheusrules"),
    ("ReplicaSet", "replicasets"),
    ("ScrapeConfig", "scrapeconfigs"),
    ("Secret", "secrets"),
    ("Service", "services"),
    ("ServiceMonitor", "servicemonitors"),
];

/// What it serves. A version is a number of events.
#[derive(Default)]
pub(crate) struct Served {
    /// Objects at version 0, by resource.
    pub(crate) objects: BTreeMap<String, Vec<Value>>,
    pub(crate) events: Vec<Value>,
    /// Watches since earlier versions get an error.
    pub(crate) oldest_version: usize,
    /// Resources, such as `pods` or `namespaces/a/pods`, to which the mock denies access.
    pub(crate) forbidden: Vec<String>,
    /// The status that ends every watch at once.
    pub(crate) watch_error: Option<u16>,
    /// The token that requests must have.
    pub(crate) token: Option<&'static str>,
    /// Paths with their queries.
    pub(crate) requests: Vec<String>,
    /// What clients have created.
    pub(crate) created: Vec<Value>,
}

pub(crate) struct MockApi {
    address: SocketAddr,
    served: Arc<Mutex<Served>>,
    version: Arc<watch::Sender<usize>>,
    tasks: JoinSet<()>,
}

impl MockApi {
    pub(crate) async fn start(served: Served) -> MockApi {
        let address = "127.0.0.1:0".parse().unwrap();
        let mut mock = MockApi {
            address,
            served: Arc::new(Mutex::new(served)),
            version: Arc::new(watch::Sender::new(0)),
            tasks: JoinSet::new(),
        };
        mock.resume().await;
        mock
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Ends all connections and takes no new ones.
    pub(crate) async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }

    /// Starts again at the same address.
    pub(crate) async fn resume(&mut self) {
        let listener = TcpListener::bind(self.address).await.unwrap();
        self.address = listener.local_addr().unwrap();
        let served = self.served.clone();
        let version = self.version.clone();
        self.tasks.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                connections.spawn(serve(stream, served.clone(), version.subscribe()));
            }
        });
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Served)) {
        change(&mut self.served.lock());
    }

    /// How many requests begin with this and have no `watch` in their query.
    pub(crate) fn lists(&self, path: &str) -> usize {
        let served = self.served.lock();
        served.requests.iter().filter(|request| request.starts_with(path) && !request.contains("watch=true")).count()
    }

    /// Sends events: `{"type": …, "object": …}`.
    pub(crate) fn send(&self, events: impl IntoIterator<Item = Value>) {
        let mut served = self.served.lock();
        for mut event in events {
            let version = served.events.len() + 1;
            event["object"]["metadata"]["resourceVersion"] = json!(version.to_string());
            served.events.push(event);
        }
        self.version.send_replace(served.events.len());
    }
}

async fn serve(mut stream: TcpStream, served: Arc<Mutex<Served>>, mut version: watch::Receiver<usize>) {
    loop {
        let mut received = Vec::new();
        let (head, length) = loop {
            if stream.read_buf(&mut received).await.unwrap_or(0) == 0 {
                return;
            }
            if let Some(end) = received.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                let head = String::from_utf8(received.drain(..end + 4).collect()).unwrap();
                let length = |line: &str| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
                let length: usize = head.lines().find_map(length).unwrap_or(0);
                break (head, length);
            }
        };
        while received.len() < length {
            stream.read_buf(&mut received).await.unwrap();
        }
        let target = head.split(' ').nth(1).unwrap().to_owned();
        served.lock().requests.push(target.clone());
        let request = Request::parse(&target);
        if served.lock().token.is_some_and(|token| !head.contains(&format!("Bearer {token}\r"))) {
            respond(&mut stream, "401 Unauthorized", &json!({})).await;
            continue;
        }
        if served.lock().forbidden.contains(&request.resource) {
            let status = json!({"kind": "Status", "code": 403, "reason": "Forbidden", "message": "nobody may"});
            respond(&mut stream, "403 Forbidden", &status).await;
            continue;
        }
        if head.starts_with("POST ") {
            let object: Value = serde_json::from_slice(&received).unwrap();
            let is_new = {
                let created = &mut served.lock().created;
                let is_new = created.iter().all(|other| other["metadata"]["name"] != object["metadata"]["name"]);
                if is_new {
                    created.push(object);
                }
                is_new
            };
            let status = if is_new { "201 Created" } else { "409 Conflict" };
            respond(&mut stream, status, &json!({})).await;
            continue;
        }
        let Some(mut seen) = request.watch_from else {
            let list = {
                let served = served.lock();
                let version = served.events.len();
                json!({"metadata": {"resourceVersion": version.to_string()}, "items": request.objects(&served, version)})
            };
            respond(&mut stream, "200 OK", &list).await;
            continue;
        };
        // A watch ends with its connection.
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n").await.unwrap();
        loop {
            // First, so that later events wake this loop again.
            version.borrow_and_update();
            let (lines, is_forgotten) = {
                let served = served.lock();
                let events = request.events(&served, seen);
                seen = served.events.len();
                events
            };
            if stream.write_all(lines.as_bytes()).await.is_err() || is_forgotten || version.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn respond(stream: &mut TcpStream, status: &str, body: &Value) {
    let body = body.to_string();
    let length = body.len();
    let head = format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n");
    // The client may have gone away.
    drop(stream.write_all((head + &body).as_bytes()).await);
}

struct Request {
    /// `pods` or `namespaces/a/pods`
    resource: String,
    labels: String,
    fields: String,
    watch_from: Option<usize>,
}

impl Request {
    fn parse(target: &str) -> Request {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let value = |name: &str| {
            let pair = query.split('&').filter_map(|pair| pair.split_once('=')).find(|(n, _)| *n == name);
            pair.map(|(_, value)| unescaped(value)).unwrap_or_default()
        };
        Request {
            resource: path.split_once("/v1/").or_else(|| path.split_once("/v1alpha1/")).unwrap().1.to_owned(),
            labels: value("labelSelector"),
            fields: value("fieldSelector"),
            watch_from: (value("watch") == "true").then(|| value("resourceVersion").parse().unwrap()),
        }
    }

    fn kind(&self) -> &'static str {
        let name = self.resource.rsplit('/').next().unwrap();
        KINDS.iter().find(|(_, resource)| *resource == name).unwrap().0
    }

    /// The objects at a version.
    fn objects(&self, served: &Served, version: usize) -> Vec<Value> {
        let name = self.resource.rsplit('/').next().unwrap();
        let mut objects = served.objects.get(name).cloned().unwrap_or_default();
        for event in served.events[..version].iter().filter(|event| event["object"]["kind"] == self.kind()) {
            let object = &event["object"];
            objects.retain(|other| other["metadata"]["uid"] != object["metadata"]["uid"]);
            if event["type"] != "DELETED" {
                objects.push(object.clone());
            }
        }
        objects.retain(|object| self.selects(object));
        objects
    }

    /// Events behind a version, each in a line. For a client that selects objects, one that stops to match is deleted.
    fn events(&self, served: &Served, from: usize) -> (String, bool) {
        if let Some(code) = (from < served.oldest_version).then_some(410).or(served.watch_error) {
            let status =
                json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "code": code});
            return (format!("{}\n", json!({"type": "ERROR", "object": status})), true);
        }
        let uid = |object: &Value| object["metadata"]["uid"].clone();
        let mut known: Vec<Value> = self.objects(served, from).iter().map(uid).collect();
        let mut lines = String::new();
        for event in served.events[from..].iter().filter(|event| event["object"]["kind"] == self.kind()) {
            let object = &event["object"];
            let is_selected = event["type"] != "DELETED" && self.selects(object);
            let was_known = known.contains(&uid(object));
            let kind = match (was_known, is_selected) {
                (false, false) => continue,
                (false, true) => "ADDED",
                (true, true) => "MODIFIED",
                (true, false) => "DELETED",
            };
            known.retain(|other| *other != uid(object));
            if is_selected {
                known.push(uid(object));
            }
            lines += &format!("{}\n", json!({"type": kind, "object": object}));
        }
        (lines, false)
    }

    fn selects(&self, object: &Value) -> bool {
        let namespace = self.resource.strip_prefix("namespaces/").and_then(|rest| rest.split_once('/'));
        namespace.is_none_or(|(namespace, _)| object["metadata"]["namespace"] == namespace)
            && terms(&self.labels).iter().all(|term| matches_labels(term, &object["metadata"]["labels"]))
            && terms(&self.fields).iter().all(|term| matches_field(term, object))
    }
}

fn unescaped(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((first, behind)) = rest.split_first() {
        if *first == b'%' {
            bytes.push(u8::from_str_radix(str::from_utf8(&behind[..2]).unwrap(), 16).unwrap());
            rest = &behind[2..];
        } else {
            bytes.push(*first);
            rest = behind;
        }
    }
    String::from_utf8(bytes).unwrap()
}

/// The terms of a selector. Commas within brackets do not separate them.
fn terms(selector: &str) -> Vec<String> {
    let mut terms = vec![String::new()];
    let mut depth = 0;
    for c in selector.chars() {
        depth += i32::from(c == '(') - i32::from(c == ')');
        match c {
            ',' if depth == 0 => terms.push(String::new()),
            c => terms.last_mut().unwrap().push(c),
        }
    }
    terms.retain(|term| !term.trim().is_empty());
    terms
}

fn matches_labels(term: &str, labels: &Value) -> bool {
    let term = term.trim();
    let value = |name: &str| labels[name.trim()].as_str();
    let listed = |list: &str| -> Vec<String> {
        list.trim_matches(['(', ')', ' ']).split(',').map(|value| value.trim().to_owned()).collect()
    };
    if let Some((name, list)) = term.split_once(" notin ") {
        value(name).is_none_or(|value| !listed(list).contains(&value.to_owned()))
    } else if let Some((name, list)) = term.split_once(" in ") {
        value(name).is_some_and(|value| listed(list).contains(&value.to_owned()))
    } else if let Some((name, wanted)) = term.split_once("!=") {
        value(name) != Some(wanted)
    } else if let Some((name, wanted)) = term.split_once('=') {
        value(name) == Some(wanted.trim_start_matches('='))
    } else {
        value(term.trim_start_matches('!')).is_some() != term.starts_with('!')
    }
}

fn matches_field(term: &str, object: &Value) -> bool {
    let (path, wanted) = term.split_once('=').unwrap();
    let (path, is_equal) = path.strip_suffix('!').map_or((path, true), |path| (path, false));
    let found = object.pointer(&format!("/{}", path.replace('.', "/")));
    let found = found.map_or(String::new(), |value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    (found == wanted.trim_start_matches('=')) == is_equal
}
