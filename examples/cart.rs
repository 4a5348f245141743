//! A shopping cart as a map with one register for each item. Each command is safe to repeat.
//! The cart expires 30 days after its last change.
//!
//! `cargo run --example cart -- alice set figs 2`
//!
//! The cart uses sloppy quorums, as in the Dynamo paper: a shop would rather take an item than refuse it. So a change succeeds
//! while two of the cart's three primaries are down. In exchange, the cart may lack its latest changes during such a failure,
//! and a removal misses an item that its node has not seen. The changes merge when the nodes are back.
//!
//! `STARLING_NODES` names the nodes, separated by commas. The default is the first node of `starling local`.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use starling_client::Client;

const USAGE: &str = "usage: cart USER set ITEM N | cart USER remove ITEM | cart USER show";
const TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Err(error) = run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    if let Some(error) = error.downcast_ref::<starling_client::Error>() {
        eprintln!("{}", error.advice());
    }
    ExitCode::FAILURE
}

async fn run(arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let [user, command @ ..] = arguments else { return Err(USAGE.into()) };
    let nodes = std::env::var("STARLING_NODES").unwrap_or_else(|_| "127.0.0.1:7401".to_owned());
    let carts = Client::connect(nodes.split(',').map(str::trim)).await?.maps("carts")?;
    let user = (*user).to_owned();
    let update = carts.update(user.clone()).ttl(TTL).extend_ttl().sloppy();
    let cart = match *command {
        ["set", item, count] if count.parse::<u32>().is_ok() => update.set(item, count).await?.value,
        ["remove", item] => update.remove(item).await?.value,
        ["show"] => Some(carts.get(user).sloppy().await?.value),
        _ => return Err(USAGE.into()),
    };
    for (item, count) in cart.unwrap_or_default().registers {
        println!("{count} {item}");
    }
    Ok(())
}
