//! The built files of the web console, embedded in the program.
//!
//! The sources are in `app/`. `npm run build` writes `dist/`, which is committed so that cargo needs no Node.
//! The admin listener serves these files.

/// The path, media type and content of each file.
pub static FILES: &[(&str, &str, &[u8])] = &[
    ("/", "text/html; charset=utf-8", include_bytes!("../dist/index.html")),
    ("/console/app.js", "text/javascript; charset=utf-8", include_bytes!("../dist/app.js")),
    ("/console/more.js", "text/javascript; charset=utf-8", include_bytes!("../dist/more.js")),
    ("/console/app.css", "text/css; charset=utf-8", include_bytes!("../dist/app.css")),
    ("/console/icon.svg", "image/svg+xml", include_bytes!("../dist/icon.svg")),
    ("/console/licenses.txt", "text/plain; charset=utf-8", include_bytes!("../dist/licenses.txt")),
    ("/console/sentences.en.json", "application/json", include_bytes!("../dist/sentences.en.json")),
    ("/console/sentences.zh.json", "application/json", include_bytes!("../dist/sentences.zh.json")),
];
