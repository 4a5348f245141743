//! The protocol of Valkey (RESP2), as far as the commands of `valkey.rs` need it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Size limits for the first line of a reply, and for a value.
const MAX_LINE_BYTES: u64 = 1024;
const MAX_VALUE_BYTES: usize = 16 << 20;
/// The longest array in a reply.
const MAX_ELEMENTS: usize = 16;
/// The timeout of a command. It equals tarpc's default.
const CALL_LIMIT: Duration = Duration::from_secs(10);

pub struct Connection {
    address: SocketAddr,
    stream: BufReader<TcpStream>,
    request: Vec<u8>,
    /// A call that has failed may leave answers behind, so the next call connects again.
    has_failed: bool,
}

impl Connection {
    pub async fn open(address: SocketAddr) -> io::Result<Connection> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Connection { address, stream: BufReader::new(stream), request: Vec::new(), has_failed: false })
    }

    /// Sends a command, and returns its answer: a value, the text of a status or number, or `None` for a missing value.
    /// An array gives one answer for each of its elements.
    pub async fn call(&mut self, words: &[&[u8]]) -> io::Result<Vec<Option<Vec<u8>>>> {
        if self.has_failed {
            *self = timeout(CALL_LIMIT, Connection::open(self.address)).await??;
        }
        self.has_failed = true;
        encode(words, &mut self.request);
        let answers = async {
            self.stream.write_all(&self.request).await?;
            read_answers(&mut self.stream).await
        };
        let answers = timeout(CALL_LIMIT, answers).await??;
        self.has_failed = false;
        Ok(answers)
    }
}

fn encode(words: &[&[u8]], request: &mut Vec<u8>) {
    request.clear();
    request.extend(format!("*{}\r\n", words.len()).into_bytes());
    for word in words {
        request.extend(format!("${}\r\n", word.len()).into_bytes());
        request.extend_from_slice(word);
        request.extend_from_slice(b"\r\n");
    }
}

async fn read_answers(stream: &mut BufReader<TcpStream>) -> io::Result<Vec<Option<Vec<u8>>>> {
    let (mut answers, mut line, mut count) = (Vec::new(), String::new(), 1);
    while answers.len() < count {
        line.clear();
        stream.take(MAX_LINE_BYTES).read_line(&mut line).await?;
        let malformed = || io::Error::new(io::ErrorKind::InvalidData, format!("unexpected answer {line:?}"));
        let length =
            |text: &str, most| text.parse::<usize>().ok().filter(|length| *length <= most).ok_or_else(malformed);
        match line.strip_suffix("\r\n").and_then(|text| text.split_at_checked(1)).ok_or_else(malformed)? {
            ("+" | ":", text) => answers.push(Some(text.as_bytes().to_vec())),
            ("-", error) => return Err(io::Error::other(error)),
            ("*", elements) => count = count - 1 + length(elements, MAX_ELEMENTS)?,
            ("$", "-1") => answers.push(None),
            ("$", bytes) => {
                let mut value = vec![0; length(bytes, MAX_VALUE_BYTES)? + 2];
                stream.read_exact(&mut value).await?;
                value.truncate(value.len() - 2);
                answers.push(Some(value));
            }
            _ => return Err(malformed()),
        }
    }
    Ok(answers)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn commands_are_sent_and_answers_are_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut connection = Connection::open(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(b"+OK\r\n*2\r\n:1\r\n:2\r\n$2\r\nv\n\r\n$-1\r\n-ERR no\r\n+OK\r\n").await.unwrap();
        let text = |text: &str| Some(text.as_bytes().to_vec());
        assert_eq!(connection.call(&[b"SET", b"k", b"v\n"]).await.unwrap(), [text("OK")]);
        assert_eq!(connection.call(&[b"WAITAOF"]).await.unwrap(), [text("1"), text("2")]);
        assert_eq!(connection.call(&[b"GET", b"k"]).await.unwrap(), [text("v\n")]);
        assert_eq!(connection.call(&[b"GET", b"other"]).await.unwrap(), [None]);
        assert_eq!(connection.call(&[b"NO"]).await.unwrap_err().to_string(), "ERR no");
        let answer_anew = async {
            let (mut server, _) = listener.accept().await?;
            server.write_all(b"+PONG\r\n").await.map(|()| server)
        };
        let (answers, _) = tokio::try_join!(connection.call(&[b"PING"]), answer_anew).unwrap();
        assert_eq!(answers, [text("PONG")], "the call after a failure has a new connection");
        let expected = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nv\n\r\n*1\r\n$7\r\nWAITAOF\r\n";
        let mut sent = vec![0; expected.len()];
        server.read_exact(&mut sent).await.unwrap();
        assert_eq!(sent, expected);
    }
}
