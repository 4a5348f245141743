//! Reads single numbers of the [binary encoding](crate::codec), and skips the rest.
//!
//! A range may pass thousands of tombstones, and needs only a few numbers of each. Decoding them all would take most of its time.

/// The unread rest of an encoded value. Each method returns none if the bytes are not what it expects.
#[derive(Debug)]
pub struct Skimmer<'a>(pub &'a [u8]);

impl<'a> Skimmer<'a> {
    #[inline]
    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// An unsigned integer of 16 to 64 bits, the length of a list, or the tag of a variant.
    #[inline]
    pub fn number(&mut self) -> Option<u64> {
        match self.byte()? {
            small @ ..=250 => Some(small.into()),
            251 => Some(u16::from_le_bytes(self.array()?).into()),
            252 => Some(u32::from_le_bytes(self.array()?).into()),
            253 => Some(u64::from_le_bytes(self.array()?)),
            254.. => None,
        }
    }

    /// A slice that follows its length.
    #[inline]
    pub fn slice(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }

    /// Skips `count` unsigned integers of 16 to 128 bits, or booleans.
    #[inline]
    pub fn skip(&mut self, count: u64) -> Option<()> {
        for _ in 0..count {
            if let wide @ 251.. = self.byte()? {
                self.0.split_off(..2 << (wide - 251))?;
            }
        }
        Some(())
    }

    /// Skips a list or an `Option` whose items consist of `fields` such integers.
    #[inline]
    pub fn skip_list(&mut self, fields: u64) -> Option<()> {
        let items = self.number()?;
        self.skip(items.checked_mul(fields)?)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}
