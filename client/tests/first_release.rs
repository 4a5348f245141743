//! Names that programs written against the first release use.

use starling_client::core::choice::Ballot;
use starling_client::core::filling::Filling;
use starling_client::core::get::Standing;
use starling_client::core::object::Passing::Expires;
use starling_client::core::reaping::{Bound, Fences, Reaping, RoundsOver, is_all_of};
use starling_client::core::stamp::Stamp;
use starling_client::core::transition::Lack;
use starling_client::core::tree::Breadth;
use starling_client::core::wall::Apart;
use starling_client::proto::control::{Troubles, Vitals, Way};
use starling_client::proto::data::Holding;

fn is_named<T>() {}

#[test]
fn the_names_of_the_first_release_still_compile() {
    let Breadth(class) = Breadth(2);
    assert_eq!(class, 2);
    let _ = (Stamp(1), RoundsOver(2), Standing::Complete, Filling::default(), Fences::default());
    let _ = (is_all_of, |passing| matches!(passing, Expires { .. }));
    is_named::<Ballot>();
    is_named::<Bound>();
    is_named::<Reaping>();
    is_named::<Lack>();
    is_named::<Apart>();
    is_named::<Troubles>();
    is_named::<Vitals>();
    is_named::<Way>();
    is_named::<Holding>();
}
