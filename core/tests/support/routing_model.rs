//! A model of write routing: coordinators with random answers, and a checker that knows which of them have applied the write.

use std::time::Duration;

use proptest::prelude::*;
use starling_core::ids::NodeId;
use starling_core::write_routing::{Action, Answer, Coordinator, Event, Primary, RoutingPlan, WriteRouting};

use super::{ensure, ms};

const THIS_NODE: usize = usize::MAX;

/// How a coordinator responds to the write.
#[derive(Debug, Clone, Copy)]
struct Response {
    answer: Event,
    /// Whether the coordinator applies the write, in cases where its answer leaves that open.
    is_applied_silently: bool,
    delay: Duration,
}

impl Response {
    fn is_applied(self) -> bool {
        match self.answer {
            Event::Acknowledged => true,
            Event::Unknown | Event::Silent => self.is_applied_silently,
            Event::NothingDone | Event::Refused | Event::Overloaded => false,
        }
    }
}

#[derive(Debug, Clone)]
struct Ring {
    plan: RoutingPlan,
    own: Response,
    primaries: Vec<Response>,
}

/// The rings that are in effect one after another while a write runs.
#[derive(Debug, Clone)]
pub struct Scenario {
    rings: Vec<Ring>,
    time_limit: Duration,
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    any::<bool>().prop_flat_map(|is_conditional| {
        (prop::collection::vec(ring(is_conditional), 1..4), 50u64..2_000)
            .prop_map(|(rings, time_limit)| Scenario { rings, time_limit: ms(time_limit) })
    })
}

fn ring(is_conditional: bool) -> impl Strategy<Value = Ring> {
    let primary = (any::<bool>(), 1u64..100, 1u64..100, response(true));
    let own = prop_oneof![Just(None), (0usize..4).prop_map(Some)];
    (prop::collection::vec(primary, 0..4), own, response(false)).prop_map(move |(primaries, own_place, own)| {
        let plan = RoutingPlan {
            primaries: (0..)
                .zip(&primaries)
                .map(|(number, (is_available, slow, slow_write, _))| Primary {
                    node: NodeId(number),
                    is_available: *is_available,
                    slow_after: ms(*slow),
                    slow_write_after: ms(*slow_write),
                })
                .collect(),
            own_place: own_place.map(|place| place.min(primaries.len())),
            is_conditional,
            replica_timeout: ms(150),
        };
        Ring { plan, own, primaries: primaries.into_iter().map(|(.., response)| response).collect() }
    })
}

fn response(is_remote: bool) -> impl Strategy<Value = Response> {
    let answer = if is_remote {
        prop_oneof![
            2 => Just(Event::Acknowledged),
            1 => Just(Event::NothingDone),
            1 => Just(Event::Unknown),
            3 => Just(Event::Refused),
            1 => Just(Event::Overloaded),
            3 => Just(Event::Silent),
        ]
        .boxed()
    } else {
        prop_oneof![Just(Event::Acknowledged), Just(Event::NothingDone), Just(Event::Unknown)].boxed()
    };
    (answer, any::<bool>(), 0u64..200).prop_map(|(answer, is_applied_silently, delay)| Response {
        answer,
        is_applied_silently,
        delay: ms(delay),
    })
}

impl Scenario {
    /// Routes the write until the client has its last answer, and checks each step.
    pub fn run(&self) -> Result<(), String> {
        let (mut routing, mut time_left, mut was_applied) = (WriteRouting::default(), self.time_limit, false);
        for ring in &self.rings {
            let mut coordinator = routing.begin(&ring.plan, time_left);
            let mut asked = Vec::new();
            let (answer, last) = loop {
                let (place, response) = ring.asked(coordinator, time_left)?;
                ensure!(!asked.contains(&place), "{coordinator:?} is asked twice in one ring");
                asked.push(place);
                was_applied |= response.is_applied();
                time_left = time_left.saturating_sub(response.delay);
                match routing.step(response.answer, time_left) {
                    Action::Try(next) => coordinator = next,
                    Action::Answer(answer) => break (answer, response.answer),
                }
            };
            ring.check_order(&asked)?;
            match (answer, last) {
                (Answer::AsSaid, Event::NothingDone | Event::Overloaded) => {
                    ensure!(
                        !was_applied,
                        "the client is told that nothing was done, but a coordinator has applied the write"
                    );
                }
                (Answer::AsSaid, Event::Acknowledged | Event::Unknown) => {}
                (Answer::AcknowledgedAfterRetry, Event::Acknowledged) => {}
                (Answer::Unknown, Event::NothingDone | Event::Overloaded) => {}
                wrong => return Err(format!("the client gets the wrong answer {wrong:?}")),
            }
            if last == Event::Acknowledged {
                return Ok(());
            }
        }
        Ok(())
    }
}

impl Ring {
    fn asked(&self, coordinator: Coordinator, time_left: Duration) -> Result<(usize, Response), String> {
        match coordinator {
            Coordinator::ThisNode => Ok((THIS_NODE, self.own)),
            Coordinator::Primary { node, patience } => {
                ensure!(patience <= time_left, "it waits for {patience:?}, but only {time_left:?} are left");
                let place = usize::try_from(node.0).map_err(|error| error.to_string())?;
                Ok((place, self.primaries[place]))
            }
        }
    }

    fn check_order(&self, asked: &[usize]) -> Result<(), String> {
        let RoutingPlan { primaries, own_place, is_conditional, .. } = &self.plan;
        if let (Some(_), false) = (own_place, is_conditional) {
            ensure!(asked == [THIS_NODE], "a primary with all data does not coordinate the write itself");
        }
        if *is_conditional {
            // The first reachable primary coordinates.
            let first = (0..primaries.len()).filter(|place| own_place.is_none_or(|own| *place < own));
            let first: Vec<usize> = first.filter(|place| primaries[*place].is_available).take(asked.len()).collect();
            ensure!(asked.starts_with(&first), "{asked:?} are asked instead of {first:?}");
        }
        Ok(())
    }
}
