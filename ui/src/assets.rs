//! The files of the page. They are served as they are written, so that building needs no JavaScript tools.

/// The page, at the path of each view.
pub(crate) const PAGE: &str = include_str!("../page/index.html");
/// The paths of the views.
pub(crate) const VIEWS: [&str; 10] = [
    "/",
    "/entries",
    "/streams",
    "/consumers",
    "/queues",
    "/schedules",
    "/locks",
    "/tables",
    "/machines",
    "/search",
];

macro_rules! embed {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../page/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embed![
    "actions.js",
    "api.js",
    "app.js",
    "append.js",
    "chart.js",
    "cluster.js",
    "consumers.js",
    "coordination.js",
    "dialog.js",
    "dom.js",
    "entries.js",
    "entry-pages.js",
    "format.js",
    "icon.svg",
    "job-actions.js",
    "jobs.js",
    "list.js",
    "log.js",
    "machines.js",
    "members.js",
    "outcomes.js",
    "overview.js",
    "payload.js",
    "polling.js",
    "queue-settings.js",
    "queues.js",
    "search.js",
    "streams.js",
    "style.css",
    "tables.js",
    "vendor/hooks.js",
    "vendor/preact.LICENSE",
    "vendor/preact.js",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "vendor/uplot.LICENSE",
];

/// Returns the media type and the content of a file.
pub(crate) fn find(name: &str) -> Option<(&'static str, &'static str)> {
    let (_, content) = FILES.iter().find(|(file, _)| *file == name)?;
    let media_type = match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Some((media_type, content))
}
