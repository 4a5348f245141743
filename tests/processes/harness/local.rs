//! Clusters that are started with `starling local`.

use std::net::UdpSocket;

use crate::{CommandOutput, Starling};

/// A cluster that was started with `starling local`. It is deleted on drop.
pub struct Local<'a> {
    starling: &'a Starling,
    dir: String,
    /// Keeps other tests from taking the ports while the nodes are down. No node listens on this socket's address.
    _reservation: Option<UdpSocket>,
}

impl Local<'_> {
    /// Starts four nodes.
    ///
    /// # Panics
    /// If they do not start.
    pub fn up(starling: &Starling) -> Local<'_> {
        Local::up_with(starling, &["--nodes", "4"])
    }

    /// Like [`Local::up`], with these arguments for `starling local up`.
    pub fn up_with<'a>(starling: &'a Starling, args: &[&str]) -> Local<'a> {
        let dir = starling.home().join("cluster").to_str().unwrap().to_owned();
        let mut local = Local { starling, dir, _reservation: None };
        // These ports lie below the range that other clusters reserve. Try several, because other tests of `starling
        // local` may use some of them.
        let mut ports = (0..20).map(|attempt| 10_000 + (std::process::id() + attempt * 7) % 75 * 128);
        let start = |port: u32| {
            let reservation = UdpSocket::bind(format!("127.83.84.82:{port}")).ok()?;
            let started = local.run(&[&["up", "--base-port", &port.to_string()], args].concat());
            (started.code == Some(0)).then_some(reservation)
        };
        local._reservation = Some(ports.find_map(start).expect("found no free ports"));
        local
    }

    pub fn dir(&self) -> &str {
        &self.dir
    }

    /// Runs `starling local` with these arguments.
    pub fn run(&self, args: &[&str]) -> CommandOutput {
        self.starling.run(&[&["local", "--dir", &self.dir][..], args].concat())
    }
}

impl Drop for Local<'_> {
    fn drop(&mut self) {
        self.run(&["down"]);
        self.run(&["wipe", "-y"]);
    }
}
