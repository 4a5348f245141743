//! Text for people: lines, prose, and tables.

use comfy_table::presets::NOTHING;
use comfy_table::{Attribute, CellAlignment, Color, ContentArrangement};

use crate::output::terminal::{NODE_COLOURS, Terminal, Tone};

/// A result that can be shown as text.
pub trait Report {
    /// Writes the report for people.
    fn show(&self, page: &mut Page);

    fn human(&self, terminal: Terminal) -> String {
        let mut page = Page::new(terminal);
        self.show(&mut page);
        page.into_text()
    }

    /// The text without colours, in lines of any length.
    #[cfg(test)]
    fn text(&self) -> String {
        self.human(Terminal::plain())
    }
}

/// The text of a report, written from top to bottom for one terminal.
pub struct Page {
    terminal: Terminal,
    text: String,
}

impl Page {
    pub fn new(terminal: Terminal) -> Page {
        Page { terminal, text: String::new() }
    }

    /// False for files, pipes, and terminals of unknown width.
    pub fn is_on_terminal(&self) -> bool {
        self.terminal.width.is_some()
    }

    pub fn into_text(self) -> String {
        self.text
    }

    pub fn paint(&self, text: &str, tone: Tone) -> String {
        self.terminal.paint(text, tone)
    }

    pub fn blank(&mut self) {
        self.text.push('\n');
    }

    /// A line that is never wrapped.
    pub fn line(&mut self, text: impl AsRef<str>) {
        self.text.push_str(text.as_ref());
        self.text.push('\n');
    }

    /// Text that is wrapped where the terminal ends.
    pub fn prose(&mut self, text: impl AsRef<str>) {
        self.line(self.terminal.wrap(text.as_ref()));
    }

    /// Prose after a coloured label such as `next:`.
    pub fn labelled(&mut self, label: &str, tone: Tone, text: impl AsRef<str>) {
        let wrapped = self.terminal.wrap(&format!("{label} {}", text.as_ref()));
        let rest = wrapped.strip_prefix(label).unwrap_or(&wrapped);
        self.line(format!("{}{rest}", self.paint(label, tone)));
    }

    /// What to do next.
    pub fn next(&mut self, advice: impl AsRef<str>) {
        self.labelled("next:", Tone::Warn, advice);
    }

    /// `name   value` lines, with the values aligned.
    pub fn facts(&mut self, facts: &[(&str, String)]) {
        let widest = facts.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
        for (name, value) in facts {
            let gap = " ".repeat(widest - name.chars().count() + 2);
            self.line(format!("{}{gap}{value}", self.paint(name, Tone::Faint)));
        }
    }
}

/// A table with a row for each item. Each column says how it shows an item. A column without any text is left out.
pub struct Table<'a, R> {
    rows: &'a [R],
    columns: Vec<Column>,
}

struct Column {
    header: String,
    alignment: CellAlignment,
    cells: Vec<Cell>,
}

pub struct Cell {
    text: String,
    tone: Tone,
}

impl Tone {
    pub fn cell(self, text: impl ToString) -> Cell {
        Cell { text: text.to_string(), tone: self }
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Cell {
        Tone::Plain.cell(text)
    }
}

/// An unknown value is a dash.
impl From<Option<String>> for Cell {
    fn from(text: Option<String>) -> Cell {
        text.unwrap_or_else(|| "-".to_owned()).into()
    }
}

impl<'a, R> Table<'a, R> {
    pub fn of(rows: &'a [R]) -> Table<'a, R> {
        Table { rows, columns: Vec::new() }
    }

    /// A column of text.
    pub fn left<C: Into<Cell>>(self, header: &str, cell: impl Fn(&R) -> C) -> Table<'a, R> {
        self.column(header, CellAlignment::Left, cell)
    }

    /// A column of numbers.
    pub fn right<C: Into<Cell>>(self, header: &str, cell: impl Fn(&R) -> C) -> Table<'a, R> {
        self.column(header, CellAlignment::Right, cell)
    }

    fn column<C: Into<Cell>>(mut self, header: &str, alignment: CellAlignment, cell: impl Fn(&R) -> C) -> Table<'a, R> {
        let cells: Vec<Cell> = self.rows.iter().map(|row| cell(row).into()).collect();
        if cells.is_empty() || cells.iter().any(|cell| !cell.text.is_empty()) {
            self.columns.push(Column { header: header.to_owned(), alignment, cells });
        }
        self
    }

    /// Draws the table without borders, with two spaces between the columns.
    pub fn show(self, page: &mut Page) {
        let mut table = comfy_table::Table::new();
        table
            .load_style(NOTHING)
            .set_header(self.columns.iter().map(|column| drawn(&Tone::Strong.cell(&column.header))));
        if page.terminal.has_colour() {
            table.enforce_styling();
        } else {
            table.force_no_tty();
        }
        match page.terminal.width {
            Some(width) => table.set_width(width).set_content_arrangement(ContentArrangement::Dynamic),
            None => table.set_content_arrangement(ContentArrangement::Disabled),
        };
        for row in 0..self.rows.len() {
            table.add_row(self.columns.iter().map(|column| drawn(&column.cells[row])));
        }
        for (index, column) in self.columns.iter().enumerate() {
            let gap = if index + 1 == self.columns.len() { 0 } else { 2 };
            if let Some(layout) = table.column_mut(index) {
                layout.set_padding((0, gap)).set_cell_alignment(column.alignment);
            }
        }
        table.lines().for_each(|line| page.line(line.trim_end()));
    }
}

fn drawn(Cell { text, tone }: &Cell) -> comfy_table::Cell {
    let cell = comfy_table::Cell::new(text);
    match tone {
        Tone::Plain => cell,
        Tone::Strong => cell.add_attribute(Attribute::Bold),
        Tone::Faint => cell.add_attribute(Attribute::Dim),
        Tone::Good => cell.fg(Color::DarkGreen),
        Tone::Warn => cell.fg(Color::DarkYellow),
        Tone::Bad => cell.fg(Color::DarkRed),
        Tone::Node(index) => cell.fg(NODE_COLOURS[index % NODE_COLOURS.len()].1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(terminal: Terminal) -> String {
        let mut page = Page::new(terminal);
        let rows = [("n1", Some(1)), ("n2", Some(1_000)), ("n3", None)];
        let keys = |row: &(&str, Option<u32>)| row.1.map(|keys| keys.to_string());
        let table = Table::of(&rows).left("node", |row| Tone::Good.cell(row.0)).right("keys", keys);
        table.left("remark", |_| String::new()).show(&mut page);
        page.labelled("error:", Tone::Bad, "x");
        page.into_text()
    }

    #[test]
    fn a_table_has_no_lines_no_empty_column_and_dashes_for_what_is_unknown() {
        assert_eq!(page(Terminal::plain()), "node  keys\nn1       1\nn2    1000\nn3       -\nerror: x\n");
    }

    #[test]
    fn tables_are_coloured_where_the_terminal_shows_it() {
        assert!(page(Terminal::coloured(80)).contains('\u{1b}'));
    }
}
