//! Converts JSON values to lines, one for each row.

use std::io::{self, BufRead, Read};

/// Reads the elements of a JSON array as lines. Line ends within an element become spaces, since JSON strings cannot
/// contain them.
pub(crate) struct JsonLines<R> {
    input: R,
    state: ParserState,
}

/// The parser's state before the next byte.
#[derive(Default)]
struct ParserState {
    depth: u32,
    in_text: bool,
    escaped: bool,
    /// Whether the input is a sequence of objects, and no array.
    is_object_sequence: bool,
    /// Whether the previous byte was the end of such an object.
    has_object_ended: bool,
}

impl<R: BufRead> JsonLines<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, state: ParserState::default() }
    }

    /// Reads objects that follow one another, over several lines or on one, as `jq` writes them.
    pub(crate) fn objects(input: R) -> Self {
        Self { input, state: ParserState { depth: 1, is_object_sequence: true, ..ParserState::default() } }
    }
}

impl ParserState {
    fn convert_byte(&mut self, byte: u8) -> u8 {
        if self.in_text {
            let ends = byte == b'"' && !self.escaped;
            self.escaped = byte == b'\\' && !self.escaped;
            self.in_text = !ends;
            return byte;
        }
        let has_object_ended = std::mem::take(&mut self.has_object_ended);
        match byte {
            b'"' => self.in_text = true,
            b'[' | b'{' => {
                self.depth += 1;
                if self.depth == 1 {
                    return b' ';
                }
            }
            b']' | b'}' => {
                self.depth = self.depth.saturating_sub(1);
                if self.depth == 0 {
                    return b'\n';
                }
                self.has_object_ended = self.is_object_sequence && self.depth == 1;
            }
            _ if has_object_ended && byte.is_ascii_whitespace() => return b'\n',
            b',' if self.depth == 1 => return b'\n',
            b'\n' | b'\r' => return b' ',
            _ => {}
        }
        byte
    }
}

impl<R: BufRead> Read for JsonLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (mut input, mut written) = (self.input.fill_buf()?, 0);
        let length = input.len();
        if length == 0 && self.state.depth > 0 && !self.state.is_object_sequence {
            // Without this error, the truncated array would look complete.
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "its array has no end: the file is cut off"));
        }
        while let (Some(slot), Some((byte, rest))) = (buffer.get_mut(written), input.split_first()) {
            // There is no byte between the two objects that could become the line end, so one is inserted.
            if *byte == b'{' && std::mem::take(&mut self.state.has_object_ended) {
                *slot = b'\n';
            } else {
                *slot = self.state.convert_byte(*byte);
                input = rest;
            }
            written += 1;
        }
        let taken = length - input.len();
        self.input.consume(taken);
        Ok(written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(mut elements: JsonLines<&[u8]>) -> Vec<String> {
        let mut lines = String::new();
        elements.read_to_string(&mut lines).unwrap();
        lines.lines().map(|line| line.trim().to_owned()).collect()
    }

    #[test]
    fn the_elements_of_an_array_become_lines() {
        let input = "[\n  {\"a\": [1,\n2], \"b\": \"x,\\\"]\"},\n  {\"a\": []}\n]\n";
        let mut lines = lines(JsonLines::new(input.as_bytes()));
        lines.retain(|line| !line.is_empty());
        assert_eq!(lines, ["{\"a\": [1, 2], \"b\": \"x,\\\"]\"}", "{\"a\": []}"]);
    }

    #[test]
    fn an_array_that_breaks_off_is_an_error() {
        for input in ["[{\"a\":1},\n{\"a\":2},\n", "[{\"a\":1}", "["] {
            let read = JsonLines::new(input.as_bytes()).read_to_string(&mut String::new());
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::UnexpectedEof, "{input}");
        }
    }

    #[test]
    fn each_object_becomes_one_line_whatever_stands_between_them() {
        for between in ["", "\n", "\r\n\n", " ", ",\n"] {
            let input = format!("{{\n\"a\": [1,\n2],\n\"b\": {{}}\n}}{between}{{\n\"a\": \"}}\"\n}}\n");
            let lines = lines(JsonLines::objects(input.as_bytes()));
            assert_eq!(lines, ["{ \"a\": [1, 2], \"b\": {} }", "{ \"a\": \"}\" }"], "{between:?}");
        }
    }
}
