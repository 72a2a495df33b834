//! The cell styles of a workbook.

/// The most decimal places that Excel shows.
const MAX_SCALE: u8 = 30;
/// Lower ids are those of Excel's built-in number formats.
const FIRST_FORMAT_ID: usize = 164;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    General,
    Header,
    Text,
    Date,
    Time,
    TimeMillis,
    Timestamp,
    TimestampMillis,
    /// A number with this many decimal places. `General` would show an id of 12 digits as `1.23457E+11`.
    Fixed(u8),
}

impl Style {
    /// The position in the list that [`definitions`] writes.
    pub(super) fn index(self) -> u8 {
        match self {
            Self::Header => 1,
            Self::Text => 2,
            Self::Date => 3,
            Self::Time => 4,
            Self::TimeMillis => 5,
            Self::Timestamp => 6,
            Self::TimestampMillis => 7,
            Self::Fixed(scale @ ..=MAX_SCALE) => 8 + scale,
            Self::General | Self::Fixed(_) => 0,
        }
    }
}

/// The content of the element `styleSheet`.
pub(super) fn definitions() -> String {
    let times = ["yyyy-mm-dd", "hh:mm:ss", "hh:mm:ss.000", "yyyy-mm-dd hh:mm:ss", "yyyy-mm-dd hh:mm:ss.000"];
    let numbers = (0..=usize::from(MAX_SCALE)).map(|scale| format!("{:.scale$}", 0.0));
    let codes = times.map(str::to_owned).into_iter().chain(numbers);
    let mut formats = Vec::new();
    // With `quotePrefix`, text stays text even after the user has edited its cell.
    let mut styles = vec![
        style(r#"numFmtId="0" fontId="0""#),
        style(r#"numFmtId="0" fontId="1" applyFont="1" quotePrefix="1""#),
        style(r#"numFmtId="0" fontId="0" quotePrefix="1""#),
    ];
    for (id, code) in (FIRST_FORMAT_ID..).zip(codes) {
        formats.push(format!(r#"<numFmt numFmtId="{id}" formatCode="{code}"/>"#));
        styles.push(style(&format!(r#"numFmtId="{id}" fontId="0" applyNumberFormat="1""#)));
    }
    let font = |weight| format!(r#"<font>{weight}<sz val="11"/><name val="Calibri"/></font>"#);
    let fill = |pattern| format!(r#"<fill><patternFill patternType="{pattern}"/></fill>"#);
    [
        list("numFmts", &formats),
        list("fonts", &["", "<b/>"].map(font)),
        list("fills", &["none", "gray125"].map(fill)),
        list("borders", &["<border><left/><right/><top/><bottom/><diagonal/></border>".to_owned()]),
        list("cellStyleXfs", &[r#"<xf numFmtId="0" fontId="0" fillId="0" borderId="0"/>"#.to_owned()]),
        list("cellXfs", &styles),
        list("cellStyles", &[r#"<cellStyle name="Normal" xfId="0" builtinId="0"/>"#.to_owned()]),
    ]
    .concat()
}

fn style(attributes: &str) -> String {
    format!(r#"<xf {attributes} fillId="0" borderId="0" xfId="0"/>"#)
}

fn list(name: &str, items: &[String]) -> String {
    format!(r#"<{name} count="{}">{}</{name}>"#, items.len(), items.concat())
}
