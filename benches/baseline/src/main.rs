//! `starling-baseline`: measures Starling beside its lower bounds.

/// As in the node.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    starling_baseline::run()
}
