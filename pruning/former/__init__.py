"""Keep released programs working: former_functions.py and former_results.py have names that the project has dropped."""
