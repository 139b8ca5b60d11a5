//! The sentences that the console, the command line and the alerts share, in English and Chinese.
