//! The terminal that a text is for: its width, and whether it shows colours.

use std::env;
use std::io::IsTerminal;
use std::os::fd::AsFd;

use comfy_table::Color;
use owo_colors::{AnsiColors, OwoColorize, Style};

/// Only a terminal has a width; in files and pipes lines have any length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terminal {
    colour: bool,
    pub(super) width: Option<u16>,
}

/// The meaning of a colour. The text has to be clear without the colour too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Plain,
    Strong,
    Faint,
    Good,
    Warn,
    Bad,
    /// The colour of the member with this number, in the order of names.
    Node(usize),
}

impl Tone {
    /// This tone, if the condition is met.
    pub fn when(self, condition: bool) -> Tone {
        if condition { self } else { Tone::Plain }
    }
}

/// Adjacent colours are easy to tell apart, on a dark and on a light background.
pub(super) const NODE_COLOURS: [(AnsiColors, Color); 6] = [
    (AnsiColors::Cyan, Color::DarkCyan),
    (AnsiColors::Yellow, Color::DarkYellow),
    (AnsiColors::Magenta, Color::DarkMagenta),
    (AnsiColors::Green, Color::DarkGreen),
    (AnsiColors::Blue, Color::DarkBlue),
    (AnsiColors::Red, Color::DarkRed),
];

impl Terminal {
    pub fn of(stream: &(impl AsFd + IsTerminal)) -> Terminal {
        if !stream.is_terminal() {
            return Terminal::plain();
        }
        let set = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
        let colour = set("NO_COLOR").is_none() && set("TERM").is_none_or(|term| term != "dumb");
        let columns = rustix::termios::tcgetwinsize(stream).map(|size| size.ws_col).ok();
        Terminal { colour, width: columns.filter(|columns| *columns > 0) }
    }

    pub const fn plain() -> Terminal {
        Terminal { colour: false, width: None }
    }

    #[cfg(test)]
    pub const fn coloured(width: u16) -> Terminal {
        Terminal { colour: true, width: Some(width) }
    }

    pub fn has_colour(self) -> bool {
        self.colour
    }

    pub fn paint(self, text: &str, tone: Tone) -> String {
        if self.colour { text.style(style(tone)).to_string() } else { text.to_owned() }
    }

    /// Wraps lines between words at the width of the terminal. The text must not contain colour codes.
    pub fn wrap(self, text: &str) -> String {
        let Some(width) = self.width.map(usize::from) else { return text.to_owned() };
        let lines: Vec<String> = text.split('\n').map(|line| wrapped(line, width)).collect();
        lines.join("\n")
    }
}

fn style(tone: Tone) -> Style {
    match tone {
        Tone::Plain => Style::new(),
        Tone::Strong => Style::new().bold(),
        Tone::Faint => Style::new().dimmed(),
        Tone::Good => Style::new().green(),
        Tone::Warn => Style::new().yellow(),
        Tone::Bad => Style::new().red(),
        Tone::Node(index) => Style::new().color(NODE_COLOURS[index % NODE_COLOURS.len()].0),
    }
}

/// Indented lines are quotations, and stay as they are.
fn wrapped(line: &str, width: usize) -> String {
    if line.starts_with(' ') || line.chars().count() <= width {
        return line.to_owned();
    }
    let (mut text, mut column) = (String::new(), 0);
    for word in line.split(' ') {
        let length = word.chars().count();
        if column > 0 && column + 1 + length > width {
            text.push('\n');
            column = 0;
        } else if column > 0 {
            text.push(' ');
            column += 1;
        }
        text.push_str(word);
        column += length;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_is_wrapped_between_words_on_a_terminal_only() {
        let text = "one two three\n  quoted as it is\nfour";
        assert_eq!(Terminal::coloured(8).wrap(text), "one two\nthree\n  quoted as it is\nfour");
        assert_eq!(Terminal::plain().wrap(text), text);
    }

    #[test]
    fn only_a_terminal_with_colours_gets_them() {
        assert!(Terminal::coloured(80).paint("x", Tone::Bad).contains('\u{1b}'));
        assert_eq!(Terminal::plain().paint("x", Tone::Bad), "x");
    }
}
