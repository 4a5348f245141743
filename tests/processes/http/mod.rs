//! The HTTP interface, through real sockets. The pages `docs/reference/http*.md` state what these tests check.

mod bulk;
mod conditions;
mod connections;
mod data_types;
mod failures;
mod feed;
mod lists;
mod monitoring;
mod objects;
mod properties;
mod proxies;
mod quorums;
mod retries;
mod riak_clients;
mod siblings;
mod strict;
mod trace_export;
mod wrong_input;

const ALICE: &str = "/buckets/carts/keys/alice";
const KIND: &str = "X-Starling-Error";
const VCLOCK: &str = "X-Riak-Vclock";
