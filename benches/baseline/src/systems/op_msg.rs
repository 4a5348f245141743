//! The wire protocol of MongoDB (`OP_MSG`), with one document in each message.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::systems::bson::{Document, elements, is_set, text_at, text_bytes, value_at};

/// The kind of an error after which a driver starts the transaction again.
pub const TRANSIENT: io::ErrorKind = io::ErrorKind::ResourceBusy;

const OP_MSG: u32 = 2013;
/// The length, the request id, the id that is answered, the opcode and the flags, then one byte for the section's kind.
const HEADER_BYTES: usize = 21;
const MAX_REPLY_BYTES: usize = 16 << 20;
/// One system call can read the reply to a range.
const BUFFER_BYTES: usize = 32 << 10;
/// The timeout of a command. It leaves room for a checkpoint.
const CALL_LIMIT: Duration = Duration::from_secs(60);
/// A write that fails still has `ok: 1`.
const ERROR_PATHS: [&str; 3] = ["errmsg", "writeErrors.0.errmsg", "writeConcernError.errmsg"];

pub struct Connection {
    address: SocketAddr,
    /// None after an incomplete exchange, whose reply a later call would take for its own.
    stream: Option<BufReader<TcpStream>>,
}

impl Connection {
    pub async fn open(address: SocketAddr) -> io::Result<Connection> {
        Ok(Connection { address, stream: Some(connect(address).await?) })
    }

    /// Runs a command, and returns the document of its reply.
    pub async fn call(&mut self, database: &str, command: Document) -> io::Result<Vec<u8>> {
        let reply = timeout(CALL_LIMIT, self.exchange(&command.text("$db", database).encode())).await??;
        check(&reply)?;
        Ok(reply)
    }

    async fn exchange(&mut self, command: &[u8]) -> io::Result<Vec<u8>> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => connect(self.address).await?,
        };
        let header = [(HEADER_BYTES + command.len()) as u32, 1, 0, OP_MSG, 0].map(u32::to_le_bytes);
        stream.write_all(&[header.as_flattened(), &[0], command].concat()).await?;

        let length = stream.read_u32_le().await? as usize;
        if !(HEADER_BYTES..=MAX_REPLY_BYTES).contains(&length) {
            return Err(io::Error::other(format!("a reply cannot have {length} bytes")));
        }
        stream.read_exact(&mut [0; HEADER_BYTES - 4]).await?;
        let mut reply = vec![0; length - HEADER_BYTES];
        stream.read_exact(&mut reply).await?;
        self.stream = Some(stream);
        Ok(reply)
    }
}

async fn connect(address: SocketAddr) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, stream))
}

fn check(reply: &[u8]) -> io::Result<()> {
    match ERROR_PATHS.iter().find_map(|path| text_at(reply, path)) {
        None if is_set(reply, "ok") => Ok(()),
        Some(error) if is_transient(reply) => Err(io::Error::new(TRANSIENT, error)),
        error => Err(io::Error::other(error.unwrap_or("the reply is malformed"))),
    }
}

fn is_transient(reply: &[u8]) -> bool {
    let labels = value_at(reply, "errorLabels").unwrap_or_default();
    elements(labels).any(|(_, label)| text_bytes(label) == Some(b"TransientTransactionError".as_slice()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_with_the_label_is_transient() {
        let conflict = || Document::new().text("errmsg", "write conflict");
        let labelled = conflict().document("errorLabels", Document::new().text("0", "TransientTransactionError"));
        let kinds = [labelled, conflict()].map(|reply| check(&reply.encode()).unwrap_err().kind());
        assert_eq!(kinds, [TRANSIENT, io::ErrorKind::Other]);
    }

    #[test]
    fn a_write_that_misses_its_majority_has_failed() {
        let ok = || Document::new().number("ok", 1);
        check(&ok().encode()).unwrap();
        let missed = ok().document("writeConcernError", Document::new().text("errmsg", "timed out"));
        assert_eq!(check(&missed.encode()).unwrap_err().to_string(), "timed out");
    }
}
