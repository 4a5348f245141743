//! A connection to a member for administration. It also works for users who may not see the state of the nodes.

use std::sync::Arc;
use std::time::Duration;

use starling_admin::names::Names;
use starling_admin::network;
use starling_client::{ClientError, ControlClient};
use starling_core::layout::Layout;

use crate::args::Global;
use crate::connect::admin::{connect, connect_to_seed, may_read_metrics};
use crate::connect::login::{self, log_in};
use crate::connect::session::Session;
use crate::connect::unreachable::unreachable;
use crate::output::{Failure, Intent};

pub struct MemberConnection {
    pub control: ControlClient,
    pub layout: Arc<Layout>,
    pub names: Names,
}

impl MemberConnection {
    /// # Errors
    /// No node answers, authentication fails, or there is no cluster yet.
    pub async fn open(global: &Global, within: Duration) -> Result<MemberConnection, Failure> {
        log_in(global)?;
        if login::tls().is_none() || may_read_metrics(&connect_to_seed(global).await?).await {
            // A seed knows the members' addresses even before it joins.
            let (control, view) = connect(global, within).await?;
            if let Some(layout) = view.layout.clone() {
                return Ok(MemberConnection { control, layout: Arc::new(layout), names: Names::of_view(&view) });
            }
        }
        MemberConnection::open_by_layout(global, within).await
    }

    pub fn failure(&self, error: ClientError, intent: Intent) -> Failure {
        Failure::from_client(error, intent, &self.names)
    }

    /// Every user may read the layout. Seeds that are members of the layout are tried first.
    async fn open_by_layout(global: &Global, within: Duration) -> Result<MemberConnection, Failure> {
        let (seeds, session) = (log_in(global)?, Session::open(global, within).await?);
        let (layout, mut addresses) = (session.layout(), seeds.addresses.clone());
        addresses.sort_by_key(|seed| layout.members().iter().all(|member| member.address != *seed));
        let control = network::connect_first(&addresses).await.map_err(|error| unreachable(&error, &seeds))?;
        Ok(MemberConnection { control, layout, names: session.names })
    }
}
