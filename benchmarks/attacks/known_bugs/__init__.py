"""How many published bugs of released systems does the general search find?"""
