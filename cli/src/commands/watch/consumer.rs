//! The command of `--exec`. It runs once for each page, and its exit code 0 acknowledges that page.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::process::{Command, ExitStatus};
use std::thread;

use crate::output::{Failure, Format, Report as _, Terminal, json_line};
use crate::report::watch::FeedLine;

/// Succeeds only if the command has read all lines, and has exited with 0.
pub async fn deliver(command: &OsStr, lines: &[FeedLine], format: Format) -> Result<(), Failure> {
    let texts = lines.iter().map(|line| match format {
        Format::Human => line.human(Terminal::plain()),
        Format::Json => json_line(line) + "\n",
    });
    let (command, input) = (command.to_owned(), texts.collect::<String>());
    let ran = tokio::task::spawn_blocking(move || run(&command, input)).await.unwrap_or_else(|error| Err(error.into()));
    let flaw = match ran.map_err(|error| Failure::io("run the command of --exec", &error))? {
        (status, _) if !status.success() => format!("has failed ({status})"),
        (_, 0) => return Ok(()),
        (_, unread) => format!("has left {unread} bytes of its standard input unread"),
    };
    Err(Failure::failed(format!("the command of --exec {flaw}"))
        .hint("the cursor was not saved, so the same `starling watch` delivers these changes again"))
}

/// Returns how the command has ended, and how many bytes it has not read.
fn run(command: &OsStr, input: String) -> io::Result<(ExitStatus, u64)> {
    // A successful write does not prove that the command has read the bytes. Keep the read end to count unread bytes.
    let (mut reader, mut writer) = io::pipe()?;
    let writing = thread::Builder::new().spawn(move || writer.write_all(input.as_bytes()))?;
    let status = Command::new("/bin/sh").arg("-c").arg(command).stdin(reader.try_clone()?).status()?;
    // Node.js and others make their standard input non-blocking, and `reader` shares that flag.
    rustix::io::ioctl_fionbio(&reader, false)?;
    let unread = io::copy(&mut reader, &mut io::sink())?;
    writing.join().expect("a write to a pipe does not panic")?;
    Ok((status, unread))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_input_is_counted_whether_or_not_it_fits_into_the_pipe() {
        for lines in [2, 500_000] {
            let outcome = |command: &str| {
                let (status, unread) = run(OsStr::new(command), "a\n".repeat(lines)).unwrap();
                (status.code(), usize::try_from(unread).unwrap())
            };
            assert_eq!(outcome("cat >/dev/null"), (Some(0), 0));
            assert_eq!(outcome("read line"), (Some(0), 2 * (lines - 1)));
            assert_eq!(outcome("exit 3"), (Some(3), 2 * lines));
        }
    }
}
