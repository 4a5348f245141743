//! Names that programs written against the first release use.

use starling_client::core::reaping::Stage;
use starling_client::core::stamp::Stamp;
use starling_client::core::transition::Lack;
use starling_client::core::wall::Apart;
use starling_client::proto::control::{Troubles, Vitals, Way};
use starling_client::proto::data::Holding;

fn is_named<T>() {}

#[test]
fn the_names_of_the_first_release_still_compile() {
    let _ = Stamp(1);
    is_named::<Stage>();
    is_named::<Lack>();
    is_named::<Apart>();
    is_named::<Troubles>();
    is_named::<Vitals>();
    is_named::<Way>();
    is_named::<Holding>();
}
