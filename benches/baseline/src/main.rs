//! `starling-baseline`: measures Starling beside etcd, Valkey and MongoDB.

/// The same allocator as in `starling-node`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    starling_baseline::run()
}
