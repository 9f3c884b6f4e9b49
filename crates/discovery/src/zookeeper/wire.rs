//! The messages of ZooKeeper that a reader needs. Source: `zookeeper.jute` of Apache ZooKeeper.

use std::time::Duration;

/// Operation codes.
pub(super) const EXISTS: i32 = 3;
pub(super) const GET_DATA: i32 = 4;
pub(super) const GET_CHILDREN: i32 = 8;
pub(super) const PING: i32 = 11;

/// The request ID of a notification.
const WATCH_XID: i32 = -1;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ZooKeeperError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the server has closed the connection")]
    Closed,
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("the response is not one of ZooKeeper, or is too long")]
    Malformed,
    #[error("the path does not exist")]
    NoNode,
    #[error("the ACL does not allow reading")]
    NoAuth,
    #[error("ZooKeeper error {0}")]
    Code(i32),
    #[error(transparent)]
    Memory(#[from] limits::Exceeded),
}

pub(super) enum Reply<'a> {
    /// A watch of this path has fired.
    Change(String),
    Response(Result<&'a [u8], ZooKeeperError>),
}

pub(super) struct Znode {
    pub(super) data: Vec<u8>,
    /// An ephemeral znode cannot have children.
    pub(super) is_ephemeral: bool,
}

/// Bytes with their length: the form of frames, texts and data.
pub(crate) fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Requests a new session: the protocol version, the last transaction, the session and its password are zero.
pub(super) fn connect_request(timeout: Duration) -> Vec<u8> {
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    [&[0; 12][..], &timeout_ms.to_be_bytes(), &[0; 8], &sized(&[0; 16])].concat()
}

/// The arguments of a read that sets a watch.
pub(super) fn watched(path: &str) -> Vec<u8> {
    [sized(path.as_bytes()), vec![1]].concat()
}

/// The unread fields of a message.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    /// Reads the response to [`connect_request`].
    pub(super) fn session_timeout(mut self) -> Result<Duration, ZooKeeperError> {
        let _version = self.int()?;
        let timeout_ms = u64::try_from(self.int()?).ok().filter(|ms| *ms > 0);
        timeout_ms.map(Duration::from_millis).ok_or(ZooKeeperError::Malformed)
    }

    pub(super) fn reply(mut self) -> Result<Reply<'a>, ZooKeeperError> {
        let xid = self.int()?;
        let _zxid = self.take::<8>()?;
        let code = self.int()?;
        if xid == WATCH_XID {
            let _type_and_state = self.take::<8>()?;
            return self.text().map(Reply::Change);
        }
        Ok(Reply::Response(match code {
            0 => Ok(self.0),
            -101 => Err(ZooKeeperError::NoNode),
            -102 => Err(ZooKeeperError::NoAuth),
            code => Err(ZooKeeperError::Code(code)),
        }))
    }

    pub(super) fn znode(mut self) -> Result<Znode, ZooKeeperError> {
        let data = self.buffer()?.to_vec();
        let _transactions_times_and_versions = self.take::<44>()?;
        Ok(Znode { data, is_ephemeral: self.take::<8>()? != [0; 8] })
    }

    pub(super) fn children(mut self) -> Result<Vec<String>, ZooKeeperError> {
        (0..self.int()?).map(|_| self.text()).collect()
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], ZooKeeperError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(ZooKeeperError::Malformed)?;
        self.0 = rest;
        Ok(*bytes)
    }

    fn int(&mut self) -> Result<i32, ZooKeeperError> {
        self.take().map(i32::from_be_bytes)
    }

    /// The length -1 stands for null.
    fn buffer(&mut self) -> Result<&'a [u8], ZooKeeperError> {
        let length = usize::try_from(self.int()?).unwrap_or(0);
        self.0.split_off(..length).ok_or(ZooKeeperError::Malformed)
    }

    fn text(&mut self) -> Result<String, ZooKeeperError> {
        Ok(String::from_utf8_lossy(self.buffer()?).into_owned())
    }
}
