//! `starling-node probe`: the health check of a container. It asks whether the node in the same container is alive.
//!
//! The probe opens a connection to the native port, closes its own side, and waits for the node to close the other. The
//! kernel accepts connections even for a node that hangs or is still opening its store, but only a running node closes
//! them. So the probe needs no certificate, no login and no HTTP port.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read as _};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpStream};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;

/// The timeout for connecting, and separately for the answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// # Errors
/// No node answers at `listen`.
pub fn probe(listen: SocketAddr) -> anyhow::Result<()> {
    let address = match listen {
        SocketAddr::V4(any) if any.ip().is_unspecified() => (Ipv4Addr::LOCALHOST, any.port()).into(),
        SocketAddr::V6(any) if any.ip().is_unspecified() => (Ipv6Addr::LOCALHOST, any.port()).into(),
        address => address,
    };
    let stream =
        TcpStream::connect_timeout(&address, TIMEOUT).with_context(|| format!("no node listens on {address}"))?;
    let sent = wait_for_close(stream)
        .with_context(|| format!("the node on {address} does not answer: it still opens its store, or it hangs"))?;
    anyhow::ensure!(sent == 0, "another program listens on {address}");
    Ok(())
}

/// Closes the writing side, and waits for the node to close too. Returns the number of bytes read, which is 0 for a
/// close.
fn wait_for_close(mut stream: TcpStream) -> io::Result<usize> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.shutdown(Shutdown::Write)?;
    stream.read(&mut [0])
}

/// The command lines of all processes that run this binary. The probe needs them to find the node's flags, because a
/// container's health check inherits the environment but not the arguments.
pub fn command_lines(program: &str) -> Vec<Vec<OsString>> {
    let command_line = |process: std::fs::DirEntry| {
        let bytes = std::fs::read(process.path().join("cmdline")).ok()?;
        let words = bytes.strip_suffix(&[0])?.split(|byte| *byte == 0);
        let words: Vec<OsString> = words.map(|word| OsStr::from_bytes(word).to_owned()).collect();
        (Path::new(words.first()?).file_name()? == program).then_some(words)
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(command_line).collect()
}
