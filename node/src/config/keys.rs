//! All settings, by their name in the TOML file. The environment variable is `STARLING_` and the name in capitals, the
//! flag is `--` and the name with dashes.
//!
//! `--help` and the table in `docs/reference/configuration.md` are made from this list: run `make reference` after a change.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub name: &'static str,
    pub default: Option<&'static str>,
    /// One line for `--help`. Without a `default`, it may end with `[default: …]`.
    pub help: &'static str,
    /// Markdown that follows `help` in the reference.
    pub details: Option<&'static str>,
}

impl Key {
    pub fn env(&self) -> String {
        format!("STARLING_{}", self.name.to_uppercase())
    }

    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }

    const fn with_details(self, details: &'static str) -> Key {
        Key { details: Some(details), ..self }
    }
}

const fn key(name: &'static str, default: &'static str, help: &'static str) -> Key {
    Key { name, default: Some(default), help, details: None }
}

const fn unset(name: &'static str, help: &'static str) -> Key {
    Key { name, default: None, help, details: None }
}

pub const KEYS: &[Key] = &[
    unset("name", "The node's name, unique in the cluster")
        .with_details("Once the node has data, only `starling cluster rename` changes the name"),
    key("zone", "default", "The failure domain, such as a rack; replicas are spread over zones").with_details(
        "The setting counts when the node joins. Later, `starling cluster zone` and a commit change the zone",
    ),
    unset("data_dir", "The data directory [default: starling-data/NAME]").with_details("Only its owner may read it"),
    key("listen", "127.0.0.1:7401", "The address to listen on: TCP for requests, UDP for gossip"),
    unset("advertise", "The host:port at which others reach this node [default: the listen address]").with_details(
        "It must be set if `listen` is `0.0.0.0`. If this host name does not resolve, the node waits until it does",
    ),
    key("http_listen", "127.0.0.1:7480", "The address for HTTP: data, metrics and the dashboard; `off` for none")
        .with_details(
            "If the default address is taken, the node warns and runs without [HTTP](http.md). An address that was set \
             has to be free",
        ),
    key(
        "http_hosts",
        "",
        "Host names under which browsers may use HTTP, besides `localhost` and the host of `advertise`; separated \
         by commas",
    )
    .with_details("`*` allows all names. See [Browsers](http-admin.md#browsers)"),
    key(
        "http_trusted_proxies",
        "",
        "Addresses or CIDR ranges of proxies whose X-Forwarded-For names the client; separated by commas",
    )
    .with_details("See [Trusted proxies](security.md#trusted-proxies)"),
    key("seeds", "", "The host:port of some nodes through which this node finds the others; separated by commas"),
    key("cluster_name", "starling", "Nodes ignore gossip from nodes with another cluster name"),
    key(
        "tls",
        "auto",
        "`require`, `prefer` (also accepts plain text) or `off`; `auto` is `require` if certificates are set, else \
         `off`, but only on loopback",
    )
    .with_details(
        "With `auto` and no certificates, a node refuses to start if `listen` or `http_listen` is not a loopback address. \
         Any of the next seven settings counts as a certificate. See [Security](../guide/security.md)",
    ),
    unset("certs_dir", "The directory of `starling certs`, in place of the next four settings")
        .with_details("Each of these settings overrides one file of the directory"),
    unset("tls_authority_file", "The CA that signs the certificates of nodes (PEM)"),
    unset("tls_certificate_file", "This node's certificate, followed by intermediate certificates (PEM)"),
    unset("tls_key_file", "The private key of this node's certificate (PEM)"),
    unset("tls_client_authority_file", "The CA that signs the certificates of users (PEM); not the CA of the nodes")
        .with_details("Without this CA, users need passwords or tokens"),
    unset(
        "https_certificate_file",
        "A separate certificate for the HTTPS port, followed by intermediate certificates (PEM)",
    )
    .with_details("See [A separate certificate for HTTPS](security.md#a-separate-certificate-for-https)"),
    unset("https_key_file", "The private key of the HTTPS certificate (PEM)"),
    key(
        "tls_allow_root_ca",
        "off",
        "With `on`, a CA file may have a root above an intermediate CA, and every certificate under that root is accepted",
    )
    .with_details("See [Use certificates from Vault or cert-manager](../guide/external-ca.md)"),
    unset("region_certs_dir", "The certificates for links to other regions; by default `regions` in `certs_dir`")
.with_details("It has one directory for each link. See [Link regions](../guide/security.md#link-regions)"),
    unset(
        "audit_file",
        "Where a node with TLS records administrative actions and refusals [default: DATA_DIR/audit.log]",
    )
    .with_details("See [Audit log](security.md#audit-log)"),
    key(
        "unsigned_contexts_for",
        "1day",
        "How long a formerly open node accepts unsigned contexts after it starts to require TLS",
    ),
    unset("oidc_issuer", "The URL of an OpenID Connect issuer whose tokens are accepted")
        .with_details("Write it exactly as the tokens do. See [OpenID Connect](../guide/openid-connect.md)"),
    unset("oidc_audience", "The audience that the issuer's tokens have to name"),
    unset("oidc_keys", "The file or URL of the issuer's keys (JWKS) [default: as the issuer announces]")
        .with_details("`http://` is allowed only on loopback"),
    unset("oidc_keys_authority_file", "The CA that signs the issuer's certificate [default: the system's CAs]"),
    unset("oidc_keys_token_file", "A file with a bearer token for fetching the issuer's keys, as Kubernetes requires"),
    key("oidc_algorithms", "RS256,ES256", "The algorithms with which tokens may be signed, separated by commas")
        .with_details("Supported are RS and PS (256, 384, 512), ES256, ES384 and EdDSA"),
    key("oidc_user_claim", "sub", "The claim that names the user")
        .with_details("With `email`, an address that is marked as unverified is refused"),
    unset(
        "oidc_roles_claim",
        "The claim that lists the roles [default: the roles of the Starling user with that name]",
    )
    .with_details("An example is `resource_access.starling.roles`. Unknown roles are ignored"),
    unset(
        "oidc_user_map",
        "Rules `SUBJECT -> USER` with `*` as a wildcard, separated by commas; other subjects are refused",
    )
    .with_details("See [Users](openid-connect.md#users)"),
    unset("oidc_role_map", "Rules `ISSUER'S ROLE -> ROLE` in the same form; other roles are ignored")
        .with_details("See [Roles](openid-connect.md#roles)"),
    key(
        "oidc_token_type",
        "access",
        "`access` refuses tokens that are marked as another type, `access-or-id` also accepts ID tokens, `at+jwt` \
         accepts only the tokens of RFC 9068",
    )
    .with_details("See [Token types](openid-connect.md#token-types)"),
    key("log", "info,tarpc=off,chitchat=warn", "The log filter, such as `info` or `starling_node=debug,warn`"),
    key("log_format", "human", "`human` or `json`"),
    key("slow_request", "1s", "Requests that take this long are logged, with what each replica did; `off` for none")
        .with_details("See [Slow requests](monitoring.md#slow-requests)"),
    key(
        "otlp_endpoint",
        "off",
        "The URL of an OpenTelemetry collector for traces (OTLP over HTTP or HTTPS), such as \
         `http://127.0.0.1:4318`",
    )
    .with_details("See [Traces](monitoring.md#traces)"),
    unset("otlp_authority_file", "The CA that signs the collector's certificate [default: the system's CAs]"),
    unset("otlp_headers_file", "A file with headers for the collector, in one line: `name=value,other=value`"),
    key(
        "trace_sample",
        "0.01",
        "The fraction of requests whose traces the collector gets, unless their clients decide",
    ),
    key("request_timeout", "5s", "The longest time for a request, even if its client allows more"),
    key("replica_timeout", "2s", "How long to wait for a silent replica in the background"),
    key(
        "retry_receipts",
        "on",
        "Whether plain keys remember retried writes for a day: `on` or `off`",
    ),
    key(
        "allow_downgrade",
        "off",
        "With `on`, the cluster stores no format that the last release cannot read: deleted tables keep their space, and backups have no whole points",
    ),
    key(
        "encrypted_and_backed_up",
        "off",
        "With `on`, you state that the disks are encrypted and that a continuous backup runs, so tables may ask for encryption and point-in-time recovery",
    ),
    key(
        "max_clock_drift",
        "10s",
        "The largest clock skew to its peers at which the node still coordinates writes that depend on time",
    )
    .with_details(
        "A node whose clock is further ahead coordinates no last-write-wins writes. A node whose clock is further \
         off in either direction coordinates no writes with a TTL",
    ),
    key("handoff_rate", "auto", "The most bytes per second for moving data between nodes in the background")
        .with_details(
            "`auto` sets no limit, so an idle node moves data as fast as it can. With any value, the node uses less \
             while requests are slowed down",
        ),
    key("background_latency", "30ms", "The latency of local reads and writes above which background work slows down")
        .with_details(
            "Background work rests while more than 1 % of the disk's reads and writes take longer. It gets at least an \
             eighth of the time, and the repair of a missing copy gets at least half",
        ),
    key("anti_entropy_interval", "10s", "The pause between two comparisons of replicas"),
    key("reap_after", "1h", "The minimum age of a tombstone before tombstone GC starts for it").with_details(
        "A retry that comes later than this fails with `request_forgotten`. With an undated id of your own, the retry \
         is a new write",
    ),
    key(
        "expiry_margin",
        "1day",
        "How long ago a value must have expired, by the clock of each primary, before it is removed",
    )
    .with_details("Clocks may be wrong by this much without losing a value"),
    key("transaction_name_ttl", "10min", "How long the outcome of a named transaction is kept, from 10s to 24h")
        .with_details("Each name stores one small key for this time. Use the same value on all nodes"),
    key("feed_retention", "3days", "How long the change log keeps a change for the consumers of feeds")
        .with_details("A consumer that stays away for longer has to scan again"),
    key("feed_log_size", "auto", "The size at which the oldest changes leave the change log; `auto` is 1 % of the disk, and at least 1GiB")
        .with_details("A change takes about 40 bytes and the names of its bucket and key, whatever the size of the value"),
    key(
        "replace_disk_after",
        "30min",
        "How long a member has to be down before a node with its name and a new directory replaces it",
    )
    .with_details(
        "`starling local` sets `0s`. The member that is asked for the replacement counts the time from its own \
         start",
    ),
    key("shutdown_delay", "5s", "How long a stopping node fails /readyz and keeps serving, up to 5min").with_details(
        "Load balancers need this time to notice the stop. A node skips the delay if it is not ready, or if nobody has \
         asked for `/readyz` in the last minute. See [Shutdown](monitoring.md#shutdown)",
    ),
    key("scrub_interval", "7days", "The period in which a node reads all its data once, to find disk errors"),
    key(
        "memory_limit",
        "auto",
        "The memory from which the node derives its budgets, at least 256MiB; `auto` is the memory of the container \
         or machine",
    )
    .with_details(
        "The limit of a container or systemd unit counts if it is lower than the machine's memory. Set a size if \
         the node shares this memory with other programs. See [Memory](limits.md#memory)",
    ),
    key("max_requests", "1024", "Requests that are coordinated at once, up to 4096; further requests are refused"),
    key(
        "max_request_bytes",
        "auto",
        "The total size of the values in these requests; `auto` is 1/16 of `memory_limit`, up to 256MiB",
    )
    .with_details("`auto` is at least what the largest value needs"),
    key(
        "max_connections",
        "auto",
        "Client connections of the native protocol; `auto` is one for each 2MiB of `memory_limit`, up to 1024",
    ),
    key("max_http_connections", "auto", "HTTP connections; `auto` is two for each MiB of `memory_limit`, up to 16384"),
    key("max_key_size", "2KiB", "The longest key that clients may write, up to 2KiB"),
    key(
        "max_value_size",
        "8MiB",
        "The largest value that clients may write, up to 16MiB; values under 100KiB work best",
    ),
    key("max_siblings", "128", "The maximum number of siblings of a key; writes that add more are refused")
        .with_details("A bucket can have its own limit"),
    key(
        "max_object_size",
        "16MiB",
        "The maximum size of all siblings of a key, up to 64MiB; writes that add more are refused",
    )
    .with_details("A bucket can have its own limit"),
    key("max_hints_per_node", "1000000", "Hints that are held for one other node; further hints are refused"),
    key("write_queue", "4096", "Writes that wait for one storage writer; further writes are refused").with_details(
        "A node with more than two CPUs and at least 1GiB of memory has two writers; other nodes have one",
    ),
    key(
        "disk_reserve",
        "auto",
        "The free disk space below which new values are refused; `auto` is 5 % of the disk, between 256MiB and 1GiB",
    )
    .with_details("The node [keeps more free](limits.md#disk-space) if its compactions need it"),
    key(
        "chaos",
        "false",
        "Allow fault injection for experiments with `starling chaos`. Never use it with important data",
    )
    .with_details(
        "Anyone who can reach the node can then inject faults. The setting is refused with TLS. `--chaos` alone \
         turns it on",
    ),
    key("chaos_round_trip", "off", "Delay the messages between the zones z1, z2 and z3, as if they were regions").with_details(
        "One round trip such as `80ms`, or one each for z1 to z2, z1 to z3 and z2 to z3, such as `10ms,70ms,80ms`. The \
         limit is 200ms. It needs `chaos`. `starling local up --round-trip` sets both",
    ),
    key("block_cache", "auto", "Memory for recently used records and blocks; `auto` is 1/16 of `memory_limit`"),
    key("threads", "auto", "Threads that serve requests, up to 1024; `auto` leaves one CPU to the store").with_details(
        "`auto` is one less than the CPUs of the machine or container, but at least one, and at most one for each \
         128MiB of `memory_limit`. If a node mostly serves reads, set it to the number of CPUs",
    ),
    key(
        "write_buffer",
        "auto",
        "The size of one RocksDB memtable for records; `auto` is 1/32 of `memory_limit`, up to 128MiB",
    )
    .with_details("Above 32MiB, `auto` is also at most 1/512 of the disk and 1/8 of `disk_reserve`. The memtables for indexes have a quarter of this size"),
];
