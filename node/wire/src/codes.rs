//! Error codes. One table has the meaning, the HTTP status and the text of each.

pub use reqwest::StatusCode;

/// Makes the enum `Code` from a table of error codes.
#[macro_export]
macro_rules! codes {
    ($(#[doc = $doc:literal] $name:ident = $status:literal $text:literal,)*) => {
        /// An error code, by which client programs distinguish errors. Codes never change their meaning.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Code { $(#[doc = $doc] $name,)* }

        impl Code {
            /// In the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The HTTP status of a response with this code.
            pub fn status(self) -> $crate::codes::StatusCode {
                let number: u16 = match self { $(Self::$name => $status,)* };
                $crate::codes::StatusCode::from_u16(number).unwrap_or($crate::codes::StatusCode::INTERNAL_SERVER_ERROR)
            }

            /// The code as responses contain it.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// Its meaning, in one sentence.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => $doc.trim_ascii(),)* }
            }

            /// All codes, as a Markdown table.
            pub fn markdown() -> String {
                let row = |code: &Self| {
                    format!("| `{}` | {} | {} |\n", code.as_str(), code.status().as_u16(), code.meaning())
                };
                let rows: String = Self::ALL.iter().map(row).collect();
                format!("| code | status | means |\n|---|---|---|\n{rows}")
            }
        }
    };
}
