//! The documentation matches the binaries.

use std::process::Command;

use starling_tests::{Cluster, PATIENT_NODES, program};

#[tokio::test(flavor = "multi_thread")]
async fn the_tutorial_shows_what_the_example_shop_prints() {
    let cluster = Cluster::start_with_flags(5, &PATIENT_NODES).await;
    let shop = program("examples/shop");
    for _ in 0..3 {
        let output = Command::new(&shop).args(cluster.addresses()).output().unwrap();
        let (printed, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{printed}{errors}");
        let tutorial = include_str!("../../docs/guide/tutorial.md");
        for line in printed.lines() {
            assert!(tutorial.contains(&format!("\n    {line}\n")), "the tutorial does not show `{line}`");
        }
    }
}

#[test]
fn the_manual_page_and_the_systemd_unit_of_a_node_are_valid() {
    let node = program("starling-node");
    let page = Command::new(&node).arg("man").output().unwrap();
    let page = String::from_utf8(page.stdout).unwrap();
    assert!(page.contains(".TH starling\\-node 1") || page.contains(".TH starling-node 1"), "{page}");
    assert!(page.contains("data\\-dir"), "{page}");

    let dir = tempfile::tempdir().unwrap();
    let unit = dir.path().join("starling-node.service");
    // Replace the paths, because the binary and its man page need not be installed on this machine.
    let text = include_str!("../../deploy/starling-node.service")
        .replace("/usr/local/bin/starling-node", node.to_str().unwrap())
        .replace("Documentation=man:starling-node(1)\n", "");
    std::fs::write(&unit, text).unwrap();
    let Ok(verified) = Command::new("systemd-analyze").arg("verify").arg(&unit).output() else {
        eprintln!("skipped: systemd-analyze is not installed");
        return;
    };
    let messages = String::from_utf8_lossy(&verified.stderr);
    let complaints: Vec<&str> = messages.lines().filter(|line| line.contains("starling-node")).collect();
    assert!(complaints.is_empty(), "{messages}");
}

#[test]
fn a_reader_of_the_settings_may_stop_early() {
    for command in ["config", "man"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output =
            Command::new(program("starling-node")).args([command, "--name", "n1"]).stdout(writer).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{command}: {output:?}");
    }
}

#[test]
fn every_test_that_the_consistency_guide_cites_exists() {
    assert_cited_tests_exist(include_str!("../../docs/reference/consistency.md"), ".");
}

#[test]
fn every_test_that_the_security_guide_cites_exists() {
    let (_, attempts) = include_str!("../../docs/reference/security.md").split_once("| attempt |").unwrap();
    assert_cited_tests_exist(attempts, "security");
}

/// Checks that every test that a guide cites as `module::name` exists.
fn assert_cited_tests_exist(guide: &str, folder: &str) {
    let quoted = guide.split('`').skip(1).step_by(2);
    let cited: Vec<(&str, &str)> = quoted.filter_map(|text| text.rsplit_once("::")).collect();
    assert!(cited.len() > 10, "{cited:?}");
    for (file, name) in cited {
        let path = format!("{}/{folder}/{}.rs", env!("CARGO_MANIFEST_DIR"), file.replace("::", "/"));
        let source = std::fs::read_to_string(&path).unwrap();
        assert!(source.contains(&format!("fn {name}(")), "there is no {name} in {path}");
    }
}

/// The docs repeat a measurement with the filter `test(NAME)`, which selects all tests whose names contain NAME.
#[test]
fn every_test_that_repeats_a_measurement_exists() {
    let folders = ["", "/../../core/tests"].map(|folder| format!("{}{folder}", env!("CARGO_MANIFEST_DIR")));
    let files = folders.iter().flat_map(|folder| std::fs::read_dir(folder).unwrap()).map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|extension| extension == "rs"));
    let sources: String = files.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let commands = include_str!("../../benches/README.md").split("test(").skip(1);
    for name in commands.filter_map(|rest| Some(rest.split_once(')')?.0)) {
        assert!(sources.contains(&format!("fn {name}")), "no test is named {name}");
    }
}
