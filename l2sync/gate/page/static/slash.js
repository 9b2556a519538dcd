// Adds the trailing slash if a proxy serves the web UI at /prefix: relative URLs would else lead out of the prefix.
// index.html loads this as "?slash.js", since a URL that is only a query is the one kind that stays inside.

if (!location.pathname.endsWith("/")) location.replace(`${location.origin}${location.pathname}/${location.search}${location.hash}`);
