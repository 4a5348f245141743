//! The workload for counters, sets and maps, which the simulator and `starling chaos` share.

use std::fmt;

use rand::RngExt;
use starling_checker::{Change, ContextId, Item, Items};
use starling_core::datatype::{DataType, FieldType};

/// A removal of single items chooses among this many of the latest items.
const RECENT_ITEMS: u8 = 12;

/// One update or delete of a typed key.
#[derive(Debug, Clone, Copy)]
pub struct TypedChange {
    pub(crate) data_type: DataType,
    pub(crate) added: Items,
    pub(crate) removal: Option<Removal>,
    pub context: ContextChoice,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    Key,
    /// The counter or the set of a map.
    Field(FieldType),
    /// Elements, flags and registers, whether or not the context has seen them.
    Items(Items),
}

/// Which context a change should be sent with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContextChoice {
    None,
    /// The context of a read just before the change.
    Fresh,
    /// An earlier context, so that the writes since then are concurrent with the change.
    Earlier,
}

impl TypedChange {
    /// How many changes one key takes. Each change has two items of its own.
    pub const PER_KEY: u8 = Item::PER_KEY / 2;

    /// `number` is below [`TypedChange::PER_KEY`], and must be used only once for a key.
    pub fn draw(data_type: DataType, number: u8, rng: &mut impl RngExt) -> TypedChange {
        let first = number * 2;
        let removal = Removal::draw(data_type, first, rng);
        let added = match (data_type, removal, rng.random_range(0..3_u8)) {
            (DataType::Counter | DataType::Set, Some(_), _) | (_, Some(Removal::Key), _) | (_, Some(_), 0) => 0..0,
            (DataType::Counter, ..) | (_, _, 0) => first..first + 1,
            (_, _, 1) => first + 1..first + 2,
            _ => first..first + 2,
        };
        let context = match (removal, rng.random_range(0..7_u8)) {
            (None, _) | (_, 0) => ContextChoice::None,
            (_, 1..4) => ContextChoice::Fresh,
            _ => ContextChoice::Earlier,
        };
        TypedChange { data_type, added: added.map(Item).collect(), removal, context }
    }

    pub fn is_delete(&self) -> bool {
        self.removal == Some(Removal::Key)
    }

    /// Whether a retry that is not sloppy only confirms the change (R20).
    pub fn is_only_confirmed(&self, has_context: bool) -> bool {
        !self.added.is_empty() || !has_context
    }

    pub(crate) fn has_increment(&self) -> bool {
        self.added.iter().any(|item| item.field_type(self.data_type) == FieldType::Counter)
    }

    /// The removal and each addition, as the checker takes them.
    pub(crate) fn parts(&self, context: Option<ContextId>) -> Vec<Change> {
        let removal = self.removal.map(|removal| match removal {
            Removal::Key => Change::Delete { context },
            Removal::Items(items) => Change::Remove { items, context },
            Removal::Field(field) => {
                // An update removes first, so it never removes its own additions.
                let others = Items::ALL.iter().filter(|item| !self.added.contains(item.value()));
                Change::Remove {
                    items: others.filter(|item| item.field_type(self.data_type) == field).collect(),
                    context,
                }
            }
        });
        let additions = self.added.iter().map(|item| Change::Put { value: item.value(), context: None });
        removal.into_iter().chain(additions).collect()
    }
}

impl Removal {
    /// The items before `next` may have been added.
    fn draw(data_type: DataType, next: u8, rng: &mut impl RngExt) -> Option<Removal> {
        match (data_type, rng.random_range(0..100_u8)) {
            (DataType::Counter, 0..20) | (_, 0..8) => Some(Removal::Key),
            (DataType::Set, 8..40) | (DataType::Map, 8..28) => {
                let recent = (next.saturating_sub(RECENT_ITEMS)..next).map(Item);
                let removable = recent.filter(|item| item.field_type(data_type) != FieldType::Counter);
                let items: Items = removable.filter(|_| rng.random_bool(0.4)).collect();
                (!items.is_empty()).then_some(Removal::Items(items))
            }
            (DataType::Map, 28..40) => Some(Removal::Field(FieldType::Counter)),
            (DataType::Map, 40..44) => Some(Removal::Field(FieldType::Set)),
            _ => None,
        }
    }
}

/// Such as `remove v1 v3 and add v8`.
impl fmt::Display for TypedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let removal = self.removal.map(|removal| match removal {
            Removal::Key => "delete".to_owned(),
            Removal::Field(field) => format!("remove the {}", field.as_str()),
            Removal::Items(items) => format!("remove {items}"),
        });
        let addition = (!self.added.is_empty()).then(|| format!("add {}", self.added));
        f.write_str(&removal.into_iter().chain(addition).collect::<Vec<String>>().join(" and "))
    }
}
