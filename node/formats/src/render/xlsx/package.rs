//! The XML of a workbook that surrounds its rows.

use super::styles;

pub(super) const SHEET_PATH: &str = "xl/worksheets/sheet1.xml";
pub(super) const SHEET_END: &str = "</sheetData></worksheet>";
const WORKBOOK_PATH: &str = "xl/workbook.xml";
const STYLES_PATH: &str = "xl/styles.xml";

const DECLARATION: &str = r#"<?xml version="1.0" encoding="UTF-8" standalone="yes"?>"#;
const SPREADSHEET: &str = "http://schemas.openxmlformats.org/spreadsheetml/2006/main";
const PACKAGE: &str = "http://schemas.openxmlformats.org/package/2006";
const RELATIONSHIPS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";

/// The path and content of every file in the archive except the sheet.
pub(super) fn fixed_parts() -> [(&'static str, String); 5] {
    let sheets =
        r#"<bookViews><workbookView/></bookViews><sheets><sheet name="Result" sheetId="1" r:id="rId1"/></sheets>"#;
    let workbook = format!(r#"<workbook xmlns="{SPREADSHEET}" xmlns:r="{RELATIONSHIPS}">{sheets}</workbook>"#);
    let workbook_parts = [("worksheet", "worksheets/sheet1.xml"), ("styles", "styles.xml")];
    [
        ("[Content_Types].xml", content_types()),
        ("_rels/.rels", relationships(&[("officeDocument", WORKBOOK_PATH)])),
        (WORKBOOK_PATH, workbook),
        ("xl/_rels/workbook.xml.rels", relationships(&workbook_parts)),
        (STYLES_PATH, format!(r#"<styleSheet xmlns="{SPREADSHEET}">{}</styleSheet>"#, styles::definitions())),
    ]
    .map(|(path, xml)| (path, format!("{DECLARATION}{xml}")))
}

/// The sheet up to its first row, which stays in view while the others scroll.
pub(super) fn sheet_start(widths: impl Iterator<Item = usize>) -> String {
    let pane = r#"<pane ySplit="1" topLeftCell="A2" activePane="bottomLeft" state="frozen"/>"#;
    let views = format!(r#"<sheetViews><sheetView workbookViewId="0">{pane}</sheetView></sheetViews>"#);
    let column = |(number, width)| format!(r#"<col min="{number}" max="{number}" width="{width}" customWidth="1"/>"#);
    let columns: String = (1..).zip(widths).map(column).collect();
    format!(r#"{DECLARATION}<worksheet xmlns="{SPREADSHEET}">{views}<cols>{columns}</cols><sheetData>"#)
}

fn content_types() -> String {
    let defaults = [("rels", "vnd.openxmlformats-package.relationships+xml"), ("xml", "xml")]
        .map(|(extension, kind)| format!(r#"<Default Extension="{extension}" ContentType="application/{kind}"/>"#));
    let prefix = "application/vnd.openxmlformats-officedocument.spreadsheetml";
    let parts = [(WORKBOOK_PATH, "sheet.main"), (SHEET_PATH, "worksheet"), (STYLES_PATH, "styles")]
        .map(|(path, kind)| format!(r#"<Override PartName="/{path}" ContentType="{prefix}.{kind}+xml"/>"#));
    format!(r#"<Types xmlns="{PACKAGE}/content-types">{}{}</Types>"#, defaults.concat(), parts.concat())
}

fn relationships(targets: &[(&str, &str)]) -> String {
    let items = (1..).zip(targets).map(|(id, (kind, target))| {
        format!(r#"<Relationship Id="rId{id}" Type="{RELATIONSHIPS}/{kind}" Target="{target}"/>"#)
    });
    format!(r#"<Relationships xmlns="{PACKAGE}/relationships">{}</Relationships>"#, items.collect::<String>())
}
