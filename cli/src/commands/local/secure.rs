//! Checks the options of `starling local up` for a secure cluster, before anything is changed.

use std::path::Path;

use starling_local::ClusterView;

use crate::output::Failure;

/// `starling local` sets these flags for the nodes of a secure cluster.
const OURS: [&str; 2] = ["--tls", "--certs-dir"];

/// `is_wanted`: whether --secure is given. `new_flags` replace the flags of earlier starts.
pub fn check(dir: &Path, is_wanted: bool, new_flags: Option<&[String]>) -> Result<(), Failure> {
    // The caller opens the cluster, and reports errors.
    let view = ClusterView::read(dir).ok();
    let is_secure = view.as_ref().is_some_and(|view| view.certs_dir().is_some());
    if !is_wanted && !is_secure {
        return Ok(());
    }
    check_flags(new_flags.or(view.as_ref().map(ClusterView::flags)).unwrap_or_default())?;
    if let Some(view) = view.as_ref().filter(|_| !is_secure)
        && view.status()?.iter().any(|node| node.state.is_alive())
    {
        return Err(Failure::usage(format!("the cluster in {} runs without TLS", view.dir().display()))
            .hint("after `starling local down`, the same command makes it secure, with its data"));
    }
    Ok(())
}

fn check_flags(flags: &[String]) -> Result<(), Failure> {
    let has = |name: &str| flags.iter().any(|flag| flag.split('=').next() == Some(name));
    let forget = "--no-flags forgets the flags of earlier starts";
    if has("--chaos") {
        return Err(Failure::usage("the nodes of a secure cluster refuse --chaos, which lets clients inject faults")
            .hint(format!("use another --dir for experiments; {forget}")));
    }
    match OURS.into_iter().find(|ours| has(ours)) {
        Some(flag) => Err(Failure::usage(format!("`starling local` sets {flag} for the nodes of a secure cluster"))
            .hint(format!("leave it out; {forget}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use starling_local::{Launch, LocalCluster, Ports, Shape};

    use super::*;

    #[test]
    fn chaos_is_refused_whether_it_or_the_security_was_asked_for_earlier() {
        let (dir, chaos) = (tempfile::tempdir().unwrap(), vec!["--chaos".to_owned()]);
        let is_refused = |is_wanted, flags| check(dir.path(), is_wanted, flags).is_err();
        assert!(is_refused(true, Some(&chaos[..])) && !is_refused(false, Some(&chaos)));
        let launch = Launch { args: chaos.clone(), ..Launch::default() };
        let mut cluster =
            LocalCluster::create(dir.path(), Shape { ports: Ports::Free, launch, ..Shape::default() }).unwrap();
        assert!(is_refused(true, None) && !is_refused(true, Some(&[])));
        cluster.secure().unwrap();
        assert!(is_refused(false, Some(&chaos)));
    }
}
