//! The protocol of Redis (RESP2), as far as the commands of `redis.rs` need it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Size limits for the first line of a reply, and for a value.
const MAX_LINE_BYTES: u64 = 1024;
const MAX_VALUE_BYTES: usize = 16 << 20;
/// The timeout of a command. It equals tarpc's default.
const CALL_LIMIT: Duration = Duration::from_secs(10);

pub struct Connection {
    stream: BufReader<TcpStream>,
    request: Vec<u8>,
}

impl Connection {
    pub async fn open(address: SocketAddr) -> io::Result<Connection> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream: BufReader::new(stream), request: Vec::new() })
    }

    /// Sends a command, and returns its answer: a value, or the text of a status or number. None if the value is missing.
    pub async fn call(&mut self, words: &[&[u8]]) -> io::Result<Option<Vec<u8>>> {
        encode(words, &mut self.request);
        let answer = async {
            self.stream.write_all(&self.request).await?;
            read_answer(&mut self.stream).await
        };
        timeout(CALL_LIMIT, answer).await?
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

async fn read_answer(stream: &mut BufReader<TcpStream>) -> io::Result<Option<Vec<u8>>> {
    let mut line = String::new();
    stream.take(MAX_LINE_BYTES).read_line(&mut line).await?;
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, format!("unexpected answer {line:?}"));
    let text = line.strip_suffix("\r\n").ok_or_else(malformed)?;
    match text.split_at_checked(1).ok_or_else(malformed)? {
        ("+" | ":", text) => Ok(Some(text.as_bytes().to_vec())),
        ("-", error) => Err(io::Error::other(error)),
        ("$", "-1") => Ok(None),
        ("$", length) => {
            let length =
                length.parse::<usize>().ok().filter(|length| *length <= MAX_VALUE_BYTES).ok_or_else(malformed)?;
            let mut value = vec![0; length + 2];
            stream.read_exact(&mut value).await?;
            value.truncate(length);
            Ok(Some(value))
        }
        _ => Err(malformed()),
    }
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
        server.write_all(b"+OK\r\n$2\r\nv\n\r\n$-1\r\n:2\r\n-ERR no\r\n").await.unwrap();
        assert_eq!(connection.call(&[b"SET", b"k", b"v\n"]).await.unwrap(), Some(b"OK".to_vec()));
        assert_eq!(connection.call(&[b"GET", b"k"]).await.unwrap(), Some(b"v\n".to_vec()));
        assert_eq!(connection.call(&[b"GET", b"other"]).await.unwrap(), None);
        assert_eq!(connection.call(&[b"WAIT", b"2", b"0"]).await.unwrap(), Some(b"2".to_vec()));
        assert_eq!(connection.call(&[b"NO"]).await.unwrap_err().to_string(), "ERR no");
        let expected = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nv\n\r\n";
        let mut sent = vec![0; expected.len()];
        server.read_exact(&mut sent).await.unwrap();
        assert_eq!(sent, expected);
    }
}
