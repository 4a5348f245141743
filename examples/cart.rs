//! A shopping cart as a map with one counter for each item. Concurrent changes merge, and a removed item stays removed.
//!
//! `cargo run --example cart -- alice add figs 2`
//!
//! `STARLING_NODES` names the nodes, separated by commas. The default is the first node of `starling local`.

use std::error::Error;
use std::process::ExitCode;

use starling_client::Client;

const USAGE: &str = "usage: cart USER add ITEM N | cart USER remove ITEM | cart USER show";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Err(error) = run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    if let Some(error) = error.downcast_ref::<starling_client::Error>() {
        // The advice says whether the command may be repeated: an addition with an unknown outcome could count twice.
        eprintln!("{}", error.advice());
    }
    ExitCode::FAILURE
}

async fn run(arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let [user, command @ ..] = arguments else { return Err(USAGE.into()) };
    let nodes = std::env::var("STARLING_NODES").unwrap_or_else(|_| "127.0.0.1:7401".to_owned());
    let carts = Client::connect(nodes.split(',').map(str::trim)).await?.maps("carts")?;
    let user = (*user).to_owned();
    let cart = match *command {
        ["add", item, count] => carts.update(user).add(item, count.parse().map_err(|_| USAGE)?).await?.value,
        ["remove", item] => carts.update(user).remove(item).await?.value,
        ["show"] => Some(carts.get(user).await?.value),
        _ => return Err(USAGE.into()),
    };
    for (item, count) in cart.unwrap_or_default().counters {
        println!("{count} {item}");
    }
    Ok(())
}
