//! The input of an import. It is read several times, so a pipe is first copied to a temporary file.

use std::env;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::compression::Compression;
use crate::error::ImportError;

#[derive(Debug, Clone)]
pub struct Input {
    /// The path as the user gave it.
    pub path: PathBuf,
    pub is_piped: bool,
    compression: Option<Compression>,
    file: Arc<File>,
}

/// Reads the decompressed input from its start, independently of other readers.
pub type FromStart = Box<dyn Read + Send>;

/// Reads a file independently of other readers.
pub struct FileReader {
    file: Arc<File>,
    offset: u64,
}

impl Input {
    /// # Errors
    /// The input cannot be read, or there is no space for the data of a pipe.
    pub fn open(path: &Path) -> Result<Input, ImportError> {
        if path == Path::new("-") {
            return Input::spool(path, io::stdin().lock());
        }
        let reading = |source| ImportError::Read { path: path.to_owned(), source };
        let file = File::open(path).map_err(reading)?;
        let metadata = file.metadata().map_err(reading)?;
        if metadata.is_dir() {
            return Err(ImportError::usage(
                format!("{} is a directory", path.display()),
                "name a file, or - for a pipe",
            ));
        }
        match metadata.is_file() {
            true => Input::of_file(path, file),
            false => Input::spool(path, file),
        }
    }

    /// The temporary file has no name, so it disappears with this process.
    fn spool(path: &Path, mut pipe: impl Read) -> Result<Input, ImportError> {
        let copy = tempfile::tempfile().and_then(|mut file| io::copy(&mut pipe, &mut file).map(|_| file));
        let file =
            copy.map_err(|source| ImportError::Spool { path: path.to_owned(), directory: env::temp_dir(), source })?;
        Ok(Input { is_piped: true, ..Input::of_file(path, file)? })
    }

    fn of_file(path: &Path, file: File) -> Result<Input, ImportError> {
        let input = Input { path: path.to_owned(), is_piped: false, compression: None, file: Arc::new(file) };
        let mut magic = Vec::new();
        input.read().take(4).read_to_end(&mut magic).map_err(|error| input.read_error(error))?;
        if magic.is_empty() && Compression::of_name(path).is_some() {
            return Err(ImportError::content(
                format!("{} is truncated: a compressed file cannot have 0 bytes", path.display()),
                "export or download the file again",
            ));
        }
        Ok(Input { compression: Compression::of(&magic), ..input })
    }

    pub fn read(&self) -> FromStart {
        let file = FileReader::at(&self.file, 0);
        match self.compression {
            Some(compression) => compression.decoder(file),
            None => Box::new(file),
        }
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    pub fn read_error(&self, source: io::Error) -> ImportError {
        ImportError::Read { path: self.path.clone(), source }
    }
}

impl FileReader {
    pub fn at(file: &Arc<File>, offset: u64) -> FileReader {
        FileReader { file: Arc::clone(file), offset }
    }
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_can_be_read_twice() {
        let (reader, mut writer) = io::pipe().unwrap();
        io::Write::write_all(&mut writer, b"id\n1\n").unwrap();
        drop(writer);
        let input = Input::spool(Path::new("-"), reader).unwrap();
        assert!(input.is_piped);
        for _ in 0..2 {
            assert_eq!(io::read_to_string(input.read()).unwrap(), "id\n1\n");
        }
    }

    #[test]
    fn devices_are_read_like_pipes_and_directories_are_refused() {
        assert!(Input::open(Path::new("/dev/null")).unwrap().is_piped);
        assert!(matches!(Input::open(Path::new("/")), Err(ImportError::Usage { .. })));
    }
}
