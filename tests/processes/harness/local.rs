//! Clusters that are started with `starling local`.

use crate::{CommandOutput, Starling};

/// A cluster that was started with `starling local`. It is deleted on drop.
pub struct Local<'a> {
    starling: &'a Starling,
    dir: String,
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
        let local = Local { starling, dir };
        // These ports lie below the range that other clusters reserve. Try several, because other tests of `starling
        // local` may use some of them.
        let ports = (0..20).map(|attempt| 10_000 + (std::process::id() + attempt * 7) % 75 * 128);
        let is_up = |port: u32| local.run(&[&["up", "--base-port", &port.to_string()], args].concat()).code == Some(0);
        assert!(ports.into_iter().any(is_up), "found no free ports");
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
