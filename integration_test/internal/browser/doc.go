// Package browser drives a headless Chromium for tests, through chromedriver and the WebDriver protocol
// (https://www.w3.org/TR/webdriver2/). Both programs must be in PATH. The browser resolves no names, so it
// reaches only the addresses that a test gives it.
package browser
