//! `starling whoami`, `user`, `role`, `token` and `access-key`: users and their permissions.
//!
//! Any member accepts a change, and answers when a majority has stored it.

pub mod access_key;
pub mod role;
pub mod token;
pub mod user;
pub mod whoami;

use std::time::Duration;

use starling_client::{ClientError, Error};
use starling_core::access::{Accounts, Permission};
use starling_proto::access::{AccessCommand, AccessError, AccessReply};
use starling_proto::control::{Call, call};

pub use self::access_key::AccessKeyArgs;
pub use self::role::RoleArgs;
pub use self::token::TokenArgs;
pub use self::user::UserArgs;
pub use self::whoami::WhoamiArgs;
use crate::args::Global;
use crate::connect::member::MemberConnection;
use crate::output::{Failure, Intent, Out};
use crate::report::access::AccessChanged;

/// The timeout for authenticating, and for the call. A node may have to hash a password, and waits for the other
/// members.
const LIMIT: Duration = Duration::from_secs(15);

pub async fn accounts(global: &Global, within: Duration) -> Result<Accounts<Permission>, Failure> {
    let member = MemberConnection::open(global, within).await?;
    let accounts = member.control.ask_access(call::accounts(), within).await;
    accounts.map_err(|error| member.failure(error.into_details(), Intent::Read))
}

async fn change(request: AccessCommand, global: &Global) -> Result<AccessReply, Failure> {
    send_change(call::change_access(request), global).await
}

async fn send_change(call: Call<Result<AccessReply, AccessError>>, global: &Global) -> Result<AccessReply, Failure> {
    let member = MemberConnection::open(global, LIMIT).await?;
    let changed = member.control.ask_access(call, LIMIT).await;
    changed.map_err(Error::into_details).map_err(|error| {
        let is_undecided = matches!(
            error,
            ClientError::Incomplete(_) | ClientError::DeadlinePassed { .. } | ClientError::OutcomeUnknown { .. }
        );
        let failure = member.failure(error, Intent::Write(None));
        match is_undecided {
            true => failure.hint(
                "the change may still spread: `starling user list`, `role list`, `token list` and `access-key list` \
                 show the present state, and `starling cluster status` which nodes are down",
            ),
            false => failure,
        }
    })
}

/// `done` says what has changed, and `next` what to do now.
async fn change_and_print(
    request: AccessCommand,
    (done, next): (String, Option<String>),
    global: &Global,
    out: &Out,
) -> Result<(), Failure> {
    out.print(&AccessChanged { change: change(request, global).await?.into(), done, next })
}

fn listed<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
