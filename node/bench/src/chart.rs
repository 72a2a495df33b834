//! Draws latency against load as an SVG file, with a chart for each kind of request.

use std::path::Path;

use anyhow::anyhow;
use plotters::prelude::*;

use super::load::{LoadLevel, Workload};

/// The size of one chart, in pixels.
const SIZE: (u32, u32) = (520, 320);
const COLUMNS: usize = 2;
/// The resolution of latencies.
const LEAST_MS: f64 = 0.001;
const QUANTILES: [(&str, f64, RGBColor); 2] =
    [("p50", 0.5, RGBColor(0x1f, 0x77, 0xb4)), ("p99", 0.99, RGBColor(0xd6, 0x27, 0x28))];

pub(crate) fn draw(path: &Path, workloads: &[Workload]) -> anyhow::Result<()> {
    let rows = workloads.len().div_ceil(COLUMNS).max(1);
    let root = SVGBackend::new(path, (SIZE.0 * COLUMNS as u32, SIZE.1 * rows as u32)).into_drawing_area();
    root.fill(&WHITE)?;
    for (area, workload) in root.split_evenly((rows, COLUMNS)).iter().zip(workloads) {
        draw_workload(area, workload)?;
    }
    root.present().map_err(|error| anyhow!("{} cannot be written: {error}", path.display()))
}

fn draw_workload(
    area: &DrawingArea<SVGBackend<'_>, plotters::coord::Shift>,
    workload: &Workload,
) -> anyhow::Result<()> {
    let most = |of: &dyn Fn(&LoadLevel) -> f64| workload.levels.iter().map(of).fold(f64::MIN_POSITIVE, f64::max);
    // A logarithmic axis has no zero.
    let least = workload.levels.iter().map(|level| level.ms(0.5)).fold(f64::MAX, f64::min).max(LEAST_MS);
    let longest = most(&|level| level.ms(0.99)).max(least);
    let (rates, times) = (0.0..most(&|level| level.rate) * 1.15, least / 2.0..longest * 2.0);
    let mut chart = ChartBuilder::on(area)
        .caption(&workload.name, ("sans-serif", 17))
        .margin(14)
        .x_label_area_size(38)
        .y_label_area_size(58)
        .build_cartesian_2d(rates, times.log_scale())?;
    chart.configure_mesh().x_desc("requests per second").y_desc("ms to the result").light_line_style(WHITE).draw()?;
    for (name, quantile, color) in QUANTILES {
        let points = workload.levels.iter().map(|level| (level.rate, level.ms(quantile).max(least)));
        let line = chart.draw_series(LineSeries::new(points, &color).point_size(3))?;
        line.label(name).legend(move |(x, y)| PathElement::new(vec![(x, y), (x + 16, y)], color));
    }
    let connections = workload.levels.iter().map(|level| {
        let text = level.connections.to_string();
        EmptyElement::at((level.rate, level.ms(0.5).max(least))) + Text::new(text, (5, 4), ("sans-serif", 12))
    });
    chart.draw_series(connections)?;
    chart.configure_series_labels().position(SeriesLabelPosition::UpperLeft).border_style(BLACK.mix(0.3)).draw()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::load::run_level;

    #[tokio::test]
    async fn each_kind_of_request_gets_a_chart_even_if_answers_take_no_time() {
        let mut workloads = Vec::new();
        for name in ["one row", "count", "put"] {
            let level = run_level(2, Duration::from_millis(5), &[], async |_, _| Ok(())).await.unwrap();
            workloads.push(Workload { name: name.to_owned(), levels: vec![level] });
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        draw(file.path(), &workloads).unwrap();
        let svg = std::fs::read_to_string(file.path()).unwrap();
        assert!(workloads.iter().all(|workload| svg.contains(&workload.name)) && !svg.contains("NaN"), "{svg}");
        assert_eq!(svg.matches("p99").count(), workloads.len());
    }
}
