//! The built files of the web console, embedded in the program.
