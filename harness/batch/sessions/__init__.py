"""The results of pytest sessions: what a session stores, and the page that is made from one session or several."""
