//! The page with a run's plots.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use plotters::prelude::*;

use super::events::Event;
use super::usage::{Series, Usage};

/// A line is broken where its pod was away for this long.
const GAP: Duration = Duration::from_secs(30);

pub(super) fn render(verdict: &str, usage: &Usage, timeline: &[(Duration, Event)], end: Duration) -> Result<String> {
    let verdict = verdict.replace('&', "&amp;").replace('<', "&lt;");
    let mut page = format!(
        "<!doctype html><html lang=en><meta charset=utf-8><title>Raftduck soak</title>\
         <body style='font-family: sans-serif; max-width: 60rem; margin: auto'><h1>Raftduck soak</h1><p>{verdict}"
    );
    for (quantity, pods) in &usage.0 {
        page += &format!("<h2>{quantity}</h2>{}", plot(pods, timeline, end)?);
    }
    page += "<h2>Events</h2><p>They begin at the grey lines.<ul>";
    page.extend(timeline.iter().map(|(time, event)| format!("<li>{:.1} min: {event:?}", minutes(*time))));
    Ok(page + "</ul>")
}

fn minutes(time: Duration) -> f64 {
    time.as_secs_f64() / 60.0
}

fn plot(pods: &BTreeMap<String, Series>, timeline: &[(Duration, Event)], end: Duration) -> Result<String> {
    let (mut svg, top) = (String::new(), 1.1 * pods.values().flatten().map(|(_, value)| *value).fold(1.0, f64::max));
    {
        let area = SVGBackend::with_string(&mut svg, (960, 260)).into_drawing_area();
        let mut builder = ChartBuilder::on(&area);
        builder.margin(10).x_label_area_size(35).y_label_area_size(55);
        // With room for the legend.
        let mut chart = builder.build_cartesian_2d(0.0..1.2 * minutes(end), 0.0..top)?;
        chart
            .configure_mesh()
            .disable_mesh()
            .x_desc("minutes")
            .y_label_formatter(&|value| format!("{value:.0}"))
            .draw()?;
        let mark = |time| PathElement::new([(minutes(time), 0.0), (minutes(time), top)], BLACK.mix(0.15));
        chart.draw_series(timeline.iter().map(|(time, _)| mark(*time)))?;
        for (number, (pod, series)) in pods.iter().enumerate() {
            let color = Palette99::pick(number).to_rgba();
            let lines = series.chunk_by(|before, after| after.0 < before.0 + GAP).map(|samples| {
                PathElement::new(Vec::from_iter(samples.iter().map(|(time, value)| (minutes(*time), *value))), color)
            });
            chart.draw_series(lines)?.label(pod).legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], color));
        }
        chart.configure_series_labels().draw()?;
        area.present()?;
    }
    Ok(svg)
}
