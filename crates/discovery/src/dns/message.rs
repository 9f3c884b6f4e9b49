//! DNS messages. `hickory` encodes and decodes them.

use std::fmt::Write;

use config::DnsRecordType;
use hickory_proto::op::{Edns, Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use hickory_proto::serialize::binary::BinDecodable;

/// Maximum size of a UDP response that a query advertises.
pub(crate) const UDP_BYTES_MAX: u16 = 4096;

/// A query for the records of a name.
#[derive(Clone, Debug)]
pub(crate) struct DnsQuery {
    id: u16,
    query: Query,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DnsResponse {
    /// Whether the response was truncated to fit into a packet. If so, `records` is empty.
    pub(crate) is_truncated: bool,
    pub(crate) code: ResponseCode,
    pub(crate) records: Vec<DnsRecord>,
}

/// A record. Names end with a dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DnsRecord {
    /// An address of either family, as Go prints it.
    Address(String),
    Alias,
    MailServer(String),
    NameServer(String),
    Service {
        target: String,
        port: u16,
    },
    Other(u16),
}

impl DnsRecord {
    /// The host name that the record points to.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            DnsRecord::MailServer(name) | DnsRecord::NameServer(name) | DnsRecord::Service { target: name, .. } => {
                Some(name)
            }
            DnsRecord::Address(_) | DnsRecord::Alias | DnsRecord::Other(_) => None,
        }
    }
}

impl DnsQuery {
    /// `name` ends with a dot. `None` if it cannot be a name.
    pub(crate) fn new(id: u16, name: &str, record: DnsRecordType) -> Option<DnsQuery> {
        let labels = name.strip_suffix('.')?.split('.').filter(|_| name != ".").map(str::as_bytes);
        let record = match record {
            DnsRecordType::A => RecordType::A,
            DnsRecordType::Ns => RecordType::NS,
            DnsRecordType::Mx => RecordType::MX,
            DnsRecordType::Aaaa => RecordType::AAAA,
            DnsRecordType::Srv => RecordType::SRV,
        };
        Some(DnsQuery { id, query: Query::query(Name::from_labels(labels).ok()?, record) })
    }

    /// Encodes the query. `udp_bytes_max` allows UDP responses above 512 bytes.
    pub(crate) fn encode(&self, udp_bytes_max: Option<u16>) -> Option<Vec<u8>> {
        let mut message = Message::new(self.id, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(self.query.clone());
        if let Some(bytes) = udp_bytes_max {
            message.edns.insert(Edns::new()).set_max_payload(bytes);
        }
        message.to_vec().ok()
    }

    /// Decodes a response. Returns `None` if it is malformed or belongs to another query.
    pub(crate) fn parse_response(&self, bytes: &[u8]) -> Option<DnsResponse> {
        let header = Header::from_bytes(bytes).ok()?.metadata;
        if (header.id, header.message_type, header.op_code) != (self.id, MessageType::Response, OpCode::Query) {
            return None;
        }
        // A truncated response may end within a record.
        if header.truncation {
            return Some(DnsResponse { is_truncated: true, code: header.response_code, records: Vec::new() });
        }
        let message = Message::from_vec(bytes).ok()?;
        let code = message.metadata.response_code;
        // A server that rejects a query need not repeat the query in its response.
        let is_rejection =
            message.queries.is_empty() && !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
        let is_ours = is_rejection || message.queries == [self.query.clone()];
        is_ours.then(|| DnsResponse { is_truncated: false, code, records: records(&message) })
    }
}

/// The records of any message, for fuzzing.
pub(crate) fn records_in(bytes: &[u8]) -> Vec<DnsRecord> {
    Message::from_vec(bytes).map(|message| records(&message)).unwrap_or_default()
}

fn records(message: &Message) -> Vec<DnsRecord> {
    let record = |data: &RData| match data {
        RData::A(address) => DnsRecord::Address(address.0.to_string()),
        // Go prints mapped addresses as IPv4.
        RData::AAAA(address) => DnsRecord::Address(address.0.to_canonical().to_string()),
        RData::CNAME(_) => DnsRecord::Alias,
        RData::MX(server) => DnsRecord::MailServer(text(&server.exchange)),
        RData::NS(server) => DnsRecord::NameServer(text(&server.0)),
        RData::SRV(service) => DnsRecord::Service { target: text(&service.target), port: service.port },
        other => DnsRecord::Other(other.record_type().into()),
    };
    message.answers.iter().map(|response| record(&response.data)).collect()
}

/// A name as Prometheus prints it: special characters are escaped as in zone files.
fn text(name: &Name) -> String {
    let mut text = String::new();
    for label in name.iter() {
        label.iter().for_each(|byte| escape(*byte, &mut text));
        text.push('.');
    }
    if text.is_empty() { ".".to_owned() } else { text }
}

fn escape(byte: u8, out: &mut String) {
    match byte {
        b'.' | b' ' | b'\'' | b'@' | b';' | b'(' | b')' | b'"' | b'\\' => {
            out.push('\\');
            out.push(char::from(byte));
        }
        b'!'..=b'~' => out.push(char::from(byte)),
        _ => write!(out, "\\{byte:03}").expect("a String takes every write"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_as_recorded() {
        let query = DnsQuery::new(0x1234, "a.bc.", DnsRecordType::Srv).unwrap().encode(Some(UDP_BYTES_MAX)).unwrap();
        let expected = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\x01\x01a\x02bc\0\0\x21\0\x01\0\0\x29\x10\0\0\0\0\0\0\0";
        assert_eq!(query, expected);
        for bad in ["a", "a..b.", &format!("{}.", "x".repeat(64)), &"abcdefghi.".repeat(26)] {
            assert_eq!(DnsQuery::new(1, bad, DnsRecordType::A).and_then(|request| request.encode(None)), None, "{bad}");
        }
    }

    #[test]
    fn only_an_answer_to_the_question_counts() {
        let message = b"\0\x01\x81\x80\0\x01\0\0\0\0\0\0\x01A\x01b\0\0\x02\0\x01";
        for (id, name, record, expected) in [
            (1, "a.b.", DnsRecordType::Ns, true),
            (2, "a.b.", DnsRecordType::Ns, false),
            (1, "a.c.", DnsRecordType::Ns, false),
            (1, "a.b.", DnsRecordType::A, false),
        ] {
            let response = DnsQuery::new(id, name, record).unwrap().parse_response(message);
            assert_eq!(response.is_some(), expected, "{id} {name} {record:?}");
        }
    }

    #[test]
    fn names_may_go_on_elsewhere_but_not_for_ever() {
        let response = |name: &[u8]| {
            let mut message = b"\0\x01\x81\x80\0\x01\0\x01\0\0\0\0\x01a\x01b\0\0\x02\0\x01".to_vec();
            message.extend(b"\xc0\x0c\0\x02\0\x01\0\0\0\0");
            message.extend(u16::try_from(name.len()).unwrap().to_be_bytes());
            message.extend(name);
            DnsQuery::new(1, "a.b.", DnsRecordType::Ns)
                .unwrap()
                .parse_response(&message)
                .map(|response| response.records)
        };
        assert_eq!(response(b"\x03x.y\xc0\x0e"), Some(vec![DnsRecord::NameServer("x\\.y.b.".to_owned())]));
        assert_eq!(response(b"\0"), Some(vec![DnsRecord::NameServer(".".to_owned())]));
        // It points to itself.
        assert_eq!(response(b"\x01x\xc0\x20"), None);
        assert_eq!(response(b"\x09x"), None);
    }
}
