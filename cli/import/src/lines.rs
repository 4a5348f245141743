//! Counts lines that end with LF, with CR and LF, or with CR alone.

/// Tracks the line number of the next byte.
#[derive(Debug, Clone, Copy)]
pub struct LineCounter {
    /// Counted from 1.
    pub line: u64,
    is_after_cr: bool,
}

impl Default for LineCounter {
    fn default() -> LineCounter {
        LineCounter { line: 1, is_after_cr: false }
    }
}

impl LineCounter {
    pub fn step(&mut self, byte: u8) {
        self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.is_after_cr));
        self.is_after_cr = byte == b'\r';
    }

    pub fn read(&mut self, text: &[u8]) {
        text.iter().for_each(|byte| self.step(*byte));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_line_end_counts_once() {
        for (text, line) in
            [("", 1), ("a", 1), ("a\nb\n\n", 4), ("a\r\nb\r\n\r\n", 4), ("a\rb\r\r", 4), ("\n\r\n\r", 4)]
        {
            let mut counter = LineCounter::default();
            text.bytes().for_each(|byte| counter.read(&[byte]));
            assert_eq!(counter.line, line, "{text:?}");
        }
    }
}
