//! etcd with a member in each of three regions, and its leader in the first region.

use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use futures::future::try_join_all;
use starling_load::Values;
use starling_local::Relay;
use starling_proto::zone_delays::ZoneDelays;

use super::{Client, Etcd, HEADER_MEMBER_ID, RESPONSE_HEADER, STATUS, command};
use crate::process::free_addresses;
use crate::systems::grpc::{Channel, Field, field};
use crate::systems::{NODES, round_trip};

/// etcd's guide to tuning asks for a heartbeat of about one round trip, and an election timeout of at least ten.
const TIMEOUTS: [&str; 4] = ["--heartbeat-interval", "80", "--election-timeout", "800"];

pub struct StretchedEtcd {
    pub etcd: Etcd,
    /// A client of each region's member.
    pub clients: Vec<Client>,
    _relays: Vec<Relay>,
}

impl StretchedEtcd {
    pub async fn start(dir: &Path, delays: ZoneDelays) -> anyhow::Result<StretchedEtcd> {
        // Choose the relays' ports together with the members' ports. A relay that bound port 0 could get a port that was
        // chosen for a member, before that member has opened it.
        let addresses = free_addresses(3 * NODES)?;
        let [for_clients, for_peers, for_relays] = [0, 1, 2].map(|part| &addresses[part * NODES..][..NODES]);
        let relay = |member: usize| {
            Relay::start(for_relays[member].port(), vec![for_peers[member].to_string()], delay_of_relay(delays, member))
        };
        let relays = try_join_all((0..NODES).map(relay)).await?;
        let advertised: Vec<_> = relays.iter().map(Relay::address).collect();
        let commands = (0..NODES).map(|member| {
            let mut command = command(dir, member, for_clients[member], for_peers[member], &advertised);
            command.args(TIMEOUTS);
            command
        });
        let mut etcd = Etcd::run(commands, for_clients, Values::new(1)).await?;
        let channels = try_join_all(for_clients.iter().map(|address| Channel::open(*address))).await?;
        let first = member_id(channels[0].clone()).await?;
        etcd.client.channel.call_with_number("etcdserverpb.Maintenance/MoveLeader", first).await?;
        etcd.leader = 0;
        let clients = channels.into_iter().map(|channel| Client { channel, ..etcd.client.clone() }).collect();
        Ok(StretchedEtcd { etcd, clients, _relays: relays })
    }
}

/// A member sends its messages on streams that its peers have opened, so they pass the sender's relay. The round trip
/// between two members is then the mean of the round trips of their relays.
fn delay_of_relay(delays: ZoneDelays, member: usize) -> Duration {
    let [one, other] = [1, 2].map(|step| (member + step) % NODES);
    (round_trip(delays, member, one) + round_trip(delays, member, other)).saturating_sub(round_trip(delays, one, other))
}

async fn member_id(mut channel: Channel) -> anyhow::Result<u64> {
    if let Some(Field::Bytes(header)) = field(channel.call(STATUS, &[]).await?, RESPONSE_HEADER)
        && let Some(Field::Number(id)) = field(header, HEADER_MEMBER_ID)
    {
        return Ok(id);
    }
    bail!("etcd's status has no member id")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relays_of_two_members_add_up_to_their_round_trip() {
        let delays = "10ms,70ms,80ms".parse().unwrap();
        let between = |[one, other]: [usize; 2]| (delay_of_relay(delays, one) + delay_of_relay(delays, other)) / 2;
        assert_eq!([[0, 1], [0, 2], [1, 2]].map(between), [10, 70, 80].map(Duration::from_millis));
    }
}
