//! Finds rows that are wrapped in a JSON object, such as `{"data": [ … ]}`, without holding the object in memory.

use std::io::{self, BufRead, BufReader, Read};

use raftduck_model::limits;

use crate::error::IngestError;
use crate::json_lines::JsonLines;

/// Reads the rows at `path` as lines. It is `data.items`, `$.data.items[*]`, `/data/items`, or `.` for the values
/// themselves.
pub(crate) fn rows_at<'a>(mut input: impl BufRead + 'a, path: &str) -> Box<dyn Read + 'a> {
    let path = path.strip_prefix('/').map_or_else(|| path.to_owned(), |pointer| pointer.replace('/', "."));
    let path = path.replace("[*]", "").replace("[]", "");
    let path = path.strip_prefix("$.").unwrap_or(&path).trim_start_matches('.');
    if !matches!(path, "" | "$") {
        let arrays = Arrays { input, walker: Walker::default(), path: path.to_owned(), within: None, is_found: false };
        return Box::new(JsonLines::new(BufReader::new(arrays)));
    }
    let is_array = input.fill_buf().is_ok_and(|head| head.iter().find(|byte| b"[{".contains(byte)) == Some(&b'['));
    Box::new(if is_array { JsonLines::new(input) } else { JsonLines::objects(input) })
}

/// What a document has outside of its arrays.
#[derive(Default)]
pub(crate) struct Outline {
    /// The fields of the outermost object, and how many of them are arrays or objects.
    pub fields: Vec<String>,
    pub nested: usize,
    /// The paths of arrays of objects.
    pub arrays: Vec<String>,
    /// The length of the first value, if it ends within the text.
    pub end: Option<usize>,
}

pub(crate) fn outline(text: &[u8]) -> Outline {
    let (mut outline, mut walker, mut arrays) = (Outline::default(), Walker::default(), 0_usize);
    for (at, byte) in text.iter().enumerate() {
        let has_room = outline.fields.len() + outline.arrays.len() <= limits::COLUMNS;
        let step = walker.step(*byte);
        outline.nested += usize::from(matches!(step, Some(b'[' | b'{')) && walker.depth == 2);
        match step {
            Some(b':') if walker.depth == 1 && has_room => outline.fields.push(walker.path()),
            Some(b'[') => {
                let has_objects = || text.get(at + 1..).is_some_and(|rest| rest.trim_ascii_start().starts_with(b"{"));
                if arrays == 0 && has_room && has_objects() {
                    outline.arrays.push(walker.path());
                }
                arrays += 1;
            }
            Some(b']') => arrays = arrays.saturating_sub(1),
            Some(b'}') if walker.depth == 0 => return Outline { end: Some(at + 1), ..outline },
            _ => {}
        }
    }
    outline
}

/// Follows the nesting of JSON, byte by byte.
#[derive(Default)]
struct Walker {
    depth: usize,
    in_text: bool,
    escaped: bool,
    /// The beginning of the last string.
    text: Vec<u8>,
    /// The fields that contain the current position, each with the depth of its object.
    fields: Vec<(usize, Vec<u8>)>,
}

impl Walker {
    /// Returns the byte unless it belongs to a string.
    fn step(&mut self, byte: u8) -> Option<u8> {
        if self.in_text {
            self.in_text = byte != b'"' || self.escaped;
            self.escaped = byte == b'\\' && !self.escaped;
            if self.in_text && self.text.len() < limits::NAME_BYTES {
                self.text.push(byte);
            }
            return None;
        }
        let depth = self.depth;
        match byte {
            b'"' => {
                self.in_text = true;
                self.text.clear();
            }
            b'[' | b'{' => self.depth += 1,
            b']' | b'}' => {
                self.fields.pop_if(|(of, _)| *of == depth);
                self.depth = depth.saturating_sub(1);
            }
            b':' if depth <= limits::JSON_DEPTH => {
                let spare = self.fields.pop_if(|(of, _)| *of == depth).unwrap_or_default().1;
                self.fields.push((depth, std::mem::replace(&mut self.text, spare)));
            }
            _ => {}
        }
        Some(byte)
    }

    fn is_at(&self, path: &str) -> bool {
        let length: usize = self.fields.iter().map(|(_, name)| name.len() + 1).sum();
        length == path.len() + 1 && self.path() == path
    }

    fn path(&self) -> String {
        self.fields.iter().map(|(_, name)| String::from_utf8_lossy(name)).collect::<Vec<_>>().join(".")
    }
}

/// Reads only the arrays at a path.
struct Arrays<R> {
    input: R,
    walker: Walker,
    path: String,
    /// The depth of the array that is being read.
    within: Option<usize>,
    is_found: bool,
}

impl<R: BufRead> Read for Arrays<R> {
    fn read(&mut self, mut buffer: &mut [u8]) -> io::Result<usize> {
        let room = buffer.len();
        while buffer.len() == room && room > 0 {
            let input = self.input.fill_buf()?;
            match input {
                [] if !self.is_found => {
                    let reason = format!("it has no array at `json_path={}`", self.path);
                    return Err(io::Error::other(IngestError::Option(reason)));
                }
                [] if self.walker.depth > 0 => {
                    return Err(io::Error::new(
                        io::ErrorKind::UnexpectedEof,
                        "its object has no end: the file is cut off",
                    ));
                }
                [] => break,
                _ => {}
            }
            let taken = input.len().min(room);
            for byte in input.iter().take(taken) {
                if self.walker.step(*byte) == Some(b'[') && self.within.is_none() && self.walker.is_at(&self.path) {
                    (self.within, self.is_found) = (Some(self.walker.depth), true);
                }
                if self.within.is_some() {
                    io::Write::write_all(&mut buffer, &[*byte])?;
                    self.within = self.within.filter(|depth| self.walker.depth >= *depth);
                }
            }
            self.input.consume(taken);
        }
        Ok(room - buffer.len())
    }
}
