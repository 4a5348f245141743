//! The limits of size and depth. They are checked value by value, so that work ends as soon as a limit is passed.

use super::{DOCUMENT_BYTES, ENTRY_BYTES, Item, MAX_ITEM_BYTES, MAX_LEVELS, Value};
use crate::{Error, Result};

const MAX_OPERAND_BYTES: usize = 2 * 1024 * 1024;
/// `1e125` counts as two bytes, but is printed with 126 digits. Without a limit on printed digits, the JSON of an item
/// could take 18 MB. A list of ordinary numbers has fewer than two digits for each byte.
const PRINTED_DIGITS_PER_BYTE: usize = 4;

/// What is left until a size limit.
pub(crate) struct Budget {
    bytes: usize,
    printed_digits: usize,
    refusal: &'static str,
}

impl Budget {
    /// Programs compare the whole message, so it does not name the limit.
    pub fn of_item() -> Budget {
        Budget::new(MAX_ITEM_BYTES, "Item size has exceeded the maximum allowed size")
    }

    pub fn of_updated_item() -> Budget {
        Budget::new(MAX_ITEM_BYTES, "Item size to update has exceeded the maximum allowed size")
    }

    /// For all the names and values that the expressions of one request use.
    pub fn of_operands() -> Budget {
        Budget::new(MAX_OPERAND_BYTES, "The names and values of the expressions exceed the limit of 2 MB")
    }

    pub fn of_row() -> Budget {
        Budget::new(MAX_LEVELS * MAX_ITEM_BYTES, "The row is too large")
    }

    fn new(bytes: usize, refusal: &'static str) -> Budget {
        Budget { bytes, printed_digits: bytes * PRINTED_DIGITS_PER_BYTE, refusal }
    }

    pub fn spend(&mut self, bytes: usize) -> Result<()> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or_else(|| Error::validation(self.refusal))?;
        Ok(())
    }

    pub fn spend_on(&mut self, value: &Value, level: usize) -> Result<()> {
        check_level(level)?;
        match value {
            Value::Text(_) | Value::Binary(_) | Value::Bool(_) | Value::Null => self.spend(value.size()),
            Value::Number(number) => {
                self.printed_digits = self.printed_digits.checked_sub(number.printed_digits()).ok_or_else(|| {
                    Error::validation("Too many numbers have very large or very small exponents: store them as strings")
                })?;
                self.spend(number.size())
            }
            Value::Set(set) => set.members().iter().try_for_each(|member| self.spend_on(member, level)),
            Value::List(list) => {
                self.spend(DOCUMENT_BYTES)?;
                self.spend_on_elements(list, level + 1)
            }
            Value::Map(map) => {
                self.spend(DOCUMENT_BYTES + map.len() * ENTRY_BYTES)?;
                self.spend_on_attributes(map, level + 1)
            }
        }
    }

    pub fn spend_on_elements(&mut self, elements: &[Value], level: usize) -> Result<()> {
        self.spend(elements.len() * ENTRY_BYTES)?;
        elements.iter().try_for_each(|element| self.spend_on(element, level))
    }

    pub fn spend_on_attributes(&mut self, item: &Item, level: usize) -> Result<()> {
        item.iter().try_for_each(|(name, value)| {
            self.spend(name.len())?;
            self.spend_on(value, level)
        })
    }
}

pub(super) fn check_level(level: usize) -> Result<()> {
    if level > MAX_LEVELS {
        return Err(Error::validation(format!("Nesting Levels have exceeded the limit of {MAX_LEVELS}")));
    }
    Ok(())
}
