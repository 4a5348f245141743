//! All settings, by their name in the TOML file. The environment variable is `STARLING_` and the name in capitals, the
//! flag is `--` and the name with dashes.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub name: &'static str,
    pub default: Option<&'static str>,
    pub help: &'static str,
}

impl Key {
    pub fn env(&self) -> String {
        format!("STARLING_{}", self.name.to_uppercase())
    }

    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }
}

const fn key(name: &'static str, default: &'static str, help: &'static str) -> Key {
    Key { name, default: Some(default), help }
}

const fn unset(name: &'static str, help: &'static str) -> Key {
    Key { name, default: None, help }
}

pub const KEYS: &[Key] = &[
    unset("name", "The node's name, unique in the cluster"),
    key("zone", "default", "Failure domain; replicas are spread over zones"),
    unset("data_dir", "Directory of the data [default: starling-data/NAME]"),
    key("listen", "127.0.0.1:7401", "Address to listen on: TCP for requests, UDP for gossip"),
    unset("advertise", "host:port at which others reach this node [default: the listen address]"),
    key("http_listen", "127.0.0.1:7480", "Address for HTTP: data, metrics and the page; `off` for none"),
    key(
        "http_hosts",
        "",
        "Host names under which browsers may use HTTP, besides `localhost` and that of `advertise`; separated by commas",
    ),
    key(
        "http_trusted_proxies",
        "",
        "Addresses or CIDR ranges of proxies whose X-Forwarded-For names the client; separated by commas",
    ),
    key("seeds", "", "host:port of nodes to find the others through, separated by commas"),
    key("cluster_name", "starling", "Nodes ignore the gossip of other cluster names"),
    key(
        "tls",
        "auto",
        "`require`, `prefer` (takes plain text too) or `off`; `auto` is `require` if certificates are set, else `off`",
    ),
    unset("certs_dir", "Folder of `starling certs`, in place of the next four settings"),
    unset("tls_authority_file", "The authority that signs the certificates of nodes (PEM)"),
    unset("tls_certificate_file", "This node's certificate, followed by intermediate ones (PEM)"),
    unset("tls_key_file", "Its private key (PEM)"),
    unset(
        "tls_client_authority_file",
        "The authority that signs the certificates of clients (PEM); not that of the nodes",
    ),
    unset("https_certificate_file", "A separate certificate for the HTTPS port, followed by intermediate ones (PEM)"),
    unset("https_key_file", "Its private key (PEM)"),
    unset("audit_file", "Where a node with TLS records administrative acts and refusals [default: DATA_DIR/audit.log]"),
    key("unsigned_contexts_for", "1day", "How long a formerly open node takes unsigned contexts once it requires TLS"),
    unset("oidc_issuer", "URL of an OpenID Connect issuer whose tokens are accepted"),
    unset("oidc_audience", "The audience that its tokens have to name"),
    unset("oidc_keys", "File or URL of its keys (JWKS) [default: as the issuer announces]"),
    unset(
        "oidc_keys_authority_file",
        "The authority that signs the issuer's certificate [default: those of the system]",
    ),
    unset("oidc_keys_token_file", "A bearer token with which the issuer is asked for its keys, as Kubernetes requires"),
    key("oidc_algorithms", "RS256,ES256", "Algorithms with which tokens may be signed, separated by commas"),
    key("oidc_user_claim", "sub", "The claim that names the user"),
    unset(
        "oidc_roles_claim",
        "The claim that lists the roles [default: the roles of the Starling user with that name]",
    ),
    unset(
        "oidc_user_map",
        "Rules `SUBJECT -> USER` with `*` as a wildcard, separated by commas; other subjects are refused",
    ),
    unset("oidc_role_map", "Rules `ISSUER'S ROLE -> ROLE` in the same form; other roles are ignored"),
    key(
        "oidc_token_type",
        "access",
        "`access` refuses tokens that are marked as another type, `access-or-id` also takes ID tokens, `at+jwt` only those of RFC 9068",
    ),
    key("log", "info,tarpc=off,chitchat=warn", "What to log, e.g. `info` or `starling_node=debug,warn`"),
    key("log_format", "human", "`human` or `json`"),
    key("slow_request", "1s", "Requests that take this long are logged, with what each replica did; `off` for none"),
    key(
        "otlp_endpoint",
        "off",
        "URL of an OpenTelemetry collector for traces (OTLP over HTTP or HTTPS), e.g. http://127.0.0.1:4318",
    ),
    unset("otlp_authority_file", "The CA that signs the collector's certificate [default: those of the system]"),
    unset("otlp_headers_file", "Headers for the collector, in one line: name=value,other=value"),
    key("trace_sample", "0.01", "Part of the requests whose traces the collector gets, unless their clients decide"),
    key("request_timeout", "5s", "Longest time for a request, even if its client allows more"),
    key("replica_timeout", "2s", "How long to wait for a silent replica in the background"),
    key(
        "max_clock_drift",
        "10s",
        "Largest difference to the clocks of peers at which the node still writes to last-write-wins buckets and sets \
         expiry times",
    ),
    key("handoff_rate", "32MiB", "Bytes a second for background transfers"),
    key("anti_entropy_interval", "10s", "Time between two comparisons with the peers"),
    key("reap_after", "1h", "Least age of a tombstone before the nodes try to remove it"),
    key("expiry_margin", "1day", "How long a value has to be expired, by each node's clock, before it is removed"),
    key(
        "replace_disk_after",
        "30min",
        "How long a member has to be away before a node with its name and a new directory replaces it",
    ),
    key("scrub_interval", "7days", "Time in which a node reads all of its data once, to find damage"),
    key(
        "memory_limit",
        "auto",
        "Memory that the node's budgets are derived from, at least 256MiB; `auto` is that of the container or machine",
    ),
    key("max_requests", "1024", "Requests coordinated at once; further ones are refused"),
    key("max_request_bytes", "auto", "Bytes of their values; `auto` is 1/16 of memory_limit, up to 256MiB"),
    key("max_connections", "auto", "Connections accepted at once; `auto` is one for 2MiB of memory_limit, up to 1024"),
    key(
        "max_http_connections",
        "auto",
        "HTTP connections accepted at once; `auto` is two for 1MiB of memory_limit, up to 16384",
    ),
    key("max_key_size", "2KiB", "Longest key that can be written"),
    key("max_value_size", "8MiB", "Longest value that can be written; best under 100KiB"),
    key("max_siblings", "128", "Siblings of a key; writes that add further ones are refused"),
    key("max_object_size", "16MiB", "Bytes in all siblings of a key; writes that add more are refused"),
    key("max_hints_per_node", "1000000", "Hints held for one node; further ones are refused"),
    key("write_queue", "4096", "Changes that wait for a store writer; further ones are refused"),
    key(
        "disk_reserve",
        "auto",
        "Free disk space below which writes are refused; `auto` is 5 % of the disk, but 256MiB to 1GiB",
    ),
    key(
        "chaos",
        "false",
        "Allow fault injection for experiments with `starling chaos`. Never use it with important data",
    ),
    key("block_cache", "auto", "Memory for recently used records and blocks; `auto` is 1/16 of memory_limit"),
    key("threads", "auto", "Threads that serve requests; `auto` leaves one processor to the store"),
    key("write_buffer", "auto", "One of RocksDB's memtables; `auto` is 1/32 of memory_limit, up to 32MiB"),
];
