//! The control service of protocol 1, and its translation to and from today's calls.
//!
//! Each method has the number, the arguments and the reply of one of today's [calls](crate::control::call). A message of
//! protocol 1 is therefore the number of the call, followed by today's bytes without the options.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_core::access::Accounts;
use starling_core::change::Change;
use starling_core::codec::{self, DecodeError};
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::{Layout, LayoutChecksum, Member};
use starling_core::name::{NodeName, ObjectKey};
use starling_core::options::NoOptions;
use starling_core::ring::{Entry, Epoch, LogEntry};
use starling_core::settings::{Registers, Settings};
use starling_core::token::Partition;
use tarpc::RequestName as _;
use tarpc::client::Channel;

use crate::access::{AccessError, AccessReply, AccessRequest, KeySummaries, SecurityOffer, Whoami};
use crate::calls::{refusal, undecodable};
use crate::control::{
    BucketRefusals, BusiestKeys, ClusterView, Committed, ControlError, ControlRequest, ControlResponse, DrainStatus,
    ForceRemove, ForceRemoved, Init, InjectedFaults, NodeMetrics, NodeStatus, PeerHealth, PeerProbe, PeerView, Plan,
    ProcessUsage, RebuildProgress, RefusedWrites, Registration, RegistrationError, RepairProgress, RepairScope,
    RestoreCopies, RestoredCopies, SettingsChange, SilencedConnections, Tombstones, Transfers, Transition,
    VerifiedPage, call,
};
use crate::trace::Span;
use crate::{CallContext, RpcError};

/// The number of methods of [`ControlService`].
const METHODS: u32 = 45;

#[tarpc::service]
pub trait ControlService {
    async fn status() -> NodeStatus;
    async fn cluster() -> ClusterView;
    async fn init(request: Init) -> Result<Layout, ControlError>;
    async fn candidate(cluster: ClusterId) -> Result<Member, ControlError>;
    async fn adopt(layout: Layout) -> Result<LayoutChecksum, ControlError>;
    async fn layout() -> Option<Layout>;
    async fn log(after: Epoch) -> Result<Vec<Entry>, ControlError>;
    async fn stage(changes: Vec<Change>) -> Result<Plan, ControlError>;
    async fn unstage() -> Result<Vec<Change>, ControlError>;
    async fn plan() -> Result<Option<Plan>, ControlError>;
    async fn commit(plan: LayoutChecksum) -> Result<Committed, ControlError>;
    async fn transition() -> Result<Transition, ControlError>;
    async fn transfers() -> Transfers;
    async fn repair(scope: RepairScope) -> Result<u64, ControlError>;
    async fn repairing(number: u64) -> Option<RepairProgress>;
    async fn verify(from: Partition) -> Result<VerifiedPage, ControlError>;
    async fn register(request: Registration) -> Result<NodeId, RegistrationError>;
    async fn filling() -> RebuildProgress;
    async fn tombstones() -> Result<Tombstones, ControlError>;
    async fn settings() -> Settings;
    async fn set(request: SettingsChange) -> Result<Registers, ControlError>;
    async fn force_plan(dead: BTreeSet<NodeName>) -> Result<Plan, ControlError>;
    async fn force(request: ForceRemove) -> Result<ForceRemoved, ControlError>;
    async fn drain(wanted: bool) -> DrainStatus;
    async fn vitals() -> NodeMetrics;
    async fn reach() -> Vec<PeerProbe>;
    async fn trouble(troubles: Option<InjectedFaults>) -> Result<InjectedFaults, ControlError>;
    async fn take_place() -> Result<DirectoryId, ControlError>;
    async fn register_confirmed(request: Registration) -> Result<NodeId, RegistrationError>;
    async fn reaped_since(epoch: Epoch) -> Result<BTreeSet<Partition>, ControlError>;
    async fn restore_copies(request: RestoreCopies) -> Result<RestoredCopies, ControlError>;
    async fn prepare_restored(log: Vec<Entry>) -> Result<(), ControlError>;
    async fn silence(connections: SilencedConnections) -> Result<(), ControlError>;
    async fn peer_health() -> BTreeMap<NodeId, PeerHealth>;
    async fn refused_writes() -> Vec<RefusedWrites>;
    async fn process_usage() -> ProcessUsage;
    async fn displaced_nodes() -> Vec<PeerView>;
    async fn http_address() -> Option<SocketAddr>;
    async fn busiest_keys() -> BusiestKeys;
    async fn spans(trace: u128) -> Vec<Span>;
    async fn whoami() -> Whoami;
    async fn accounts() -> Result<Accounts, AccessError>;
    async fn change_access(request: AccessRequest) -> Result<AccessReply, AccessError>;
    async fn keyrings() -> Result<KeySummaries, AccessError>;
    async fn exchange_security(offer: SecurityOffer) -> Result<SecurityOffer, AccessError>;
}

/// The names that release 227e1fb used for the types in its client's API.
pub(crate) mod former_names {
    pub use crate::control::{
        CopyProgress as Copying, DrainStatus as Drain, ForceRemove as Force, ForceRemoved as Forced,
        GcBlocker as HeldUp, GcRound as ReapingRound, HintBacklog as HeldNow, InjectedFaults as Troubles,
        LatencyHistogram as Timings, LinkFault as Way, NodeMetrics as Vitals, PeerProbe as Reached,
        RebuildProgress as FillingUp, RepairProgress as Repairing, SettingsChange as Set, UndeliveredHints as HeldFor,
        Usage as Fullness,
    };
}

/// The name of a call in the audit log. A renamed call keeps its released name there, because operators search for it.
pub fn audit_name(request: &ControlRequest) -> &str {
    match request.name() {
        "ControlService.repair_progress" => "ControlService.repairing",
        "ControlService.rebuild_progress" => "ControlService.filling",
        "ControlService.change_settings" => "ControlService.set",
        "ControlService.metrics" => "ControlService.vitals",
        "ControlService.probe_peers" => "ControlService.reach",
        "ControlService.inject_faults" => "ControlService.trouble",
        "ControlService.collected_since" => "ControlService.reaped_since",
        "ControlService.silence_connections" => "ControlService.silence",
        name => name,
    }
}

/// The request for the next page, if `response` is a page of the layout log with only entries that protocol 1 cannot
/// express. The translated page would be empty, and older releases treat an empty page as the end of the log.
pub fn skip_hidden_log_page(request: &ControlRequest, response: &ControlResponse) -> Option<ControlRequest> {
    let log = call::log(Epoch(0));
    if request.number != log.request().number {
        return None;
    }
    let page = log.reply(response).ok()?.ok()?;
    let last = page.last()?.epoch;
    page.into_iter().all(|entry| entry.view().is_none()).then(|| call::log(last).request().clone())
}

/// Makes one of today's calls on a node of 5c3b54d.
pub(crate) async fn send(
    channel: &Channel<ControlServiceRequest, ControlServiceResponse>,
    context: CallContext,
    request: ControlRequest,
) -> Result<ControlResponse, RpcError> {
    // A node of 5c3b54d accepts JWTs, but cannot report how it interpreted them.
    if request.number == call::oidc_login().request().number {
        return Ok(ControlResponse::new(&(None::<()>, NoOptions {})));
    }
    // A node of 5c3b54d reports only the buckets that the caller may list.
    if request.number == call::bucket_refusals().request().number {
        let response = channel.call(context, ControlServiceRequest::RefusedWrites {}).await?;
        let refused = call::refused_writes().reply(&ControlResponse::from(&response)).map_err(undecodable)?;
        let refused: Vec<BucketRefusals> = refused.into_iter().map(BucketRefusals::from).collect();
        return Ok(ControlResponse::new(&(refused, NoOptions {})));
    }
    let request = ControlServiceRequest::try_from(&request).map_err(|error| refusal("5c3b54d", error.reason()))?;
    if names_typed_bucket(&request) {
        return Err(refusal("5c3b54d", "it has no counters, sets and maps").into());
    }
    Ok(ControlResponse::from(&channel.call(context, request).await?))
}

fn names_typed_bucket(request: &ControlServiceRequest) -> bool {
    match request {
        ControlServiceRequest::Init { request } => {
            request.buckets.keys().any(|bucket| bucket.explicit_type().is_some())
        }
        ControlServiceRequest::Stage { changes } => changes
            .iter()
            .any(|change| matches!(change, Change::Bucket { bucket, .. } if bucket.explicit_type().is_some())),
        ControlServiceRequest::Repair { scope } => {
            scope.bucket.as_ref().is_some_and(|bucket| bucket.explicit_type().is_some())
        }
        ControlServiceRequest::Set { request } => request.bucket.explicit_type().is_some(),
        _ => false,
    }
}

impl From<&ControlServiceRequest> for ControlRequest {
    fn from(request: &ControlServiceRequest) -> ControlRequest {
        let (number, body) = add_options(request);
        ControlRequest { number, body }
    }
}

impl TryFrom<&ControlRequest> for ControlServiceRequest {
    type Error = DecodeError;

    fn try_from(request: &ControlRequest) -> Result<ControlServiceRequest, DecodeError> {
        if request.number >= METHODS {
            return Err(request.unknown());
        }
        drop_options(request.number, &request.body)
    }
}

impl From<&ControlServiceResponse> for ControlResponse {
    fn from(response: &ControlServiceResponse) -> ControlResponse {
        ControlResponse(add_options(response).1)
    }
}

impl ControlServiceResponse {
    /// Translates today's response to `request`. Fails if the response holds something that protocol 1 cannot express.
    pub fn translate(
        request: &ControlRequest,
        response: &ControlResponse,
    ) -> Result<ControlServiceResponse, DecodeError> {
        let (log, whoami, accounts) = (call::log(Epoch(0)), call::whoami(), call::accounts());
        if request.number == log.request().number {
            let view = |page: Vec<LogEntry>| page.into_iter().filter_map(LogEntry::view).collect();
            return Ok(ControlServiceResponse::Log(log.reply(response)?.map(view)));
        }
        if request.number == whoami.request().number {
            return Ok(ControlServiceResponse::Whoami(whoami.reply(response)?.view()));
        }
        if request.number == accounts.request().number {
            return Ok(ControlServiceResponse::Accounts(accounts.reply(response)?.map(Accounts::view)));
        }
        drop_options(request.number, &response.0).map(ControlServiceResponse::without_typed_buckets)
    }

    /// The releases cannot decode the name of a typed bucket.
    fn without_typed_buckets(mut self) -> ControlServiceResponse {
        let is_plain = |key: &ObjectKey| key.bucket().explicit_type().is_none();
        match &mut self {
            ControlServiceResponse::Settings(settings) => {
                *settings = settings.only_of(|bucket| bucket.explicit_type().is_none())
            }
            ControlServiceResponse::RefusedWrites(refused) => refused.retain(|writes| is_plain(&writes.key)),
            ControlServiceResponse::BusiestKeys(busiest) => busiest.keys.retain(|busy| is_plain(&busy.key)),
            ControlServiceResponse::Verify(Ok(page)) => {
                page.flaws.iter_mut().for_each(|flaw| flaw.key = flaw.key.take().filter(is_plain));
            }
            _ => {}
        }
        self
    }
}

/// Returns the number of the method, and the rest of the message with empty options.
fn add_options(message: &impl Serialize) -> (u32, Bytes) {
    let bytes = Bytes::from(codec::encode(&(message, NoOptions {})));
    // bincode writes a number below 251 as one byte.
    (bytes[0].into(), bytes.slice(1..))
}

/// Fails if one of the options is required.
fn drop_options<T: DeserializeOwned>(number: u32, body: &[u8]) -> Result<T, DecodeError> {
    let bytes = [&codec::encode(&number), body].concat();
    codec::decode(&bytes, bytes.len(), "a control message of protocol 1").map(|(message, NoOptions {})| message)
}
