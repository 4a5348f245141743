//! "Link two releases" of the guide. Both releases are in one Kubernetes cluster, so the link needs no load balancer.

use super::release::{Release, run, wait_for_success};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make kubernetes`"]
async fn a_link_between_two_secure_releases_survives_deleted_pods_and_upgrades() {
    let small = "--set newCluster.partitions=8";
    let eu = Release::install("eu-starling", &format!("{small},replicas=1,newCluster.replicationFactor=1"));
    let us = Release::install("us-starling", small);
    let links = [(&eu, "us"), (&us, "eu")];
    for (release, other) in links {
        release.upgrade(&format!("--set 'regions.buckets={{carts*}},regions.links.{other}.address='"));
    }
    copy_certificates("eu", "us");
    copy_certificates("us", "eu");
    for (release, other) in links {
        release.upgrade(&format!("--set regions.links.{other}.address={other}-starling-link:7401"));
    }
    wait_linked([&eu, &us]);
    write_both_ways("linked", "").await;

    run("kubectl delete pod eu-starling-0 us-starling-0");
    eu.wait_ready();
    us.wait_ready();
    write_both_ways("restarted", "--regions 2").await;

    // Both upgrades replace every gateway. A new setting keeps the link's job, and a new image runs the job again.
    eu.upgrade("--set settings.slow_request=2s");
    us.upgrade("--set image.tag=next");
    wait_linked([&eu, &us]);
    write_both_ways("upgraded", "--regions 2").await;
    eu.uninstall();
    us.uninstall();
}

fn copy_certificates(from: &str, to: &str) {
    let secret = format!("kubectl get secret {from}-starling-for-{to}");
    run(&format!(
        r"kubectl create secret generic {to}-starling-from-{from} \
            --from-file nodes.crt=<(kubectl get configmap {from}-starling-ca -o 'jsonpath={{.data.nodes\.crt}}') \
            --from-file tls.crt=<({secret} -o 'jsonpath={{.data.tls\.crt}}' | base64 -d) \
            --from-file tls.key=<({secret} -o 'jsonpath={{.data.tls\.key}}' | base64 -d)"
    ));
}

fn wait_linked(releases: [&Release; 2]) {
    for release in releases {
        run(&format!("kubectl wait --for condition=Complete job {} --timeout 2m", release.selector("link")));
        release.starling("region status --wait --timeout 2m");
    }
}

async fn write_both_ways(value: &str, flags: &str) {
    for (from, to) in [("eu", "us"), ("us", "eu")] {
        // A write that waits for the other region fails until its node has connected again.
        let put = format!("kubectl exec {from}-starling-0 -- starling put carts {from} {value} --resolve {flags}");
        wait_for_success(&put).await;
        let get = format!("kubectl exec {to}-starling-0 -- starling get carts {from} --raw");
        wait_for_success(&format!("{get} | grep -x {value}")).await;
    }
}
